/* A device with a TLS buffer of 1 kB, as an ESP8266 has.
 *
 * Usage: bearssl_device PORT KEY BYTES ask|silent
 *
 * It sends its standard input to that port on loopback, and prints the first BYTES of the response. KEY is the server's
 * P-256 public key in DER. With "ask" it requests a maximum fragment length, as BearSSL does by default.
 */

#include <arpa/inet.h>
#include <bearssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BUFFER_BYTES = 1024, POINT_BYTES = 65, FULL_RECORD_LOG = 14, TIME_LIMIT_SECS = 60 };

static int read_socket(void *socket, unsigned char *bytes, size_t len) {
    ssize_t count = read(*(int *)socket, bytes, len);
    return count > 0 ? (int)count : -1;
}

static int write_socket(void *socket, const unsigned char *bytes, size_t len) {
    return (int)write(*(int *)socket, bytes, len);
}

static int connect_to(int port) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(fd, (struct sockaddr *)&address, sizeof address) != 0) {
        perror("connect");
        exit(1);
    }
    return fd;
}

/* The point is the end of the file. */
static void read_point(const char *path, unsigned char *point) {
    FILE *file = fopen(path, "rb");
    if (!file || fseek(file, -POINT_BYTES, SEEK_END) != 0 || fread(point, POINT_BYTES, 1, file) != 1) {
        perror(path);
        exit(1);
    }
    fclose(file);
}

int main(int argc, char **argv) {
    if (argc != 5) {
        return 2;
    }
    alarm(TIME_LIMIT_SECS);
    unsigned char point[POINT_BYTES];
    read_point(argv[2], point);
    br_ec_public_key key = {BR_EC_secp256r1, point, sizeof point};

    br_ssl_client_context client;
    br_x509_minimal_context unused_verifier;
    br_x509_knownkey_context verifier;
    static unsigned char buffer[BUFFER_BYTES];
    br_ssl_client_init_full(&client, &unused_verifier, NULL, 0);
    br_x509_knownkey_init_ec(&verifier, &key, BR_KEYTYPE_SIGN);
    br_ssl_engine_set_x509(&client.eng, &verifier.vtable);
    br_ssl_engine_set_buffer(&client.eng, buffer, sizeof buffer, 0);
    if (strcmp(argv[4], "silent") == 0) {
        client.eng.log_max_frag_len = FULL_RECORD_LOG;
    }
    br_ssl_client_reset(&client, "localhost", 0);

    int fd = connect_to(atoi(argv[1]));
    br_sslio_context io;
    br_sslio_init(&io, &client.eng, read_socket, &fd, write_socket, &fd);
    unsigned char bytes[256];
    br_sslio_write_all(&io, bytes, fread(bytes, 1, sizeof bytes, stdin));
    br_sslio_flush(&io);
    for (long left = atol(argv[3]); left > 0;) {
        int count = br_sslio_read(&io, bytes, sizeof bytes);
        if (count < 0) {
            fprintf(stderr, "BearSSL error %d\n", br_ssl_engine_last_error(&client.eng));
            return 1;
        }
        fwrite(bytes, 1, count, stdout);
        left -= count;
    }
    return 0;
}
