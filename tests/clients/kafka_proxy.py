"""Usage: kafka_proxy.py SERVER PASSWORD CERTIFICATE

Puts TLS and SCRAM (RFC 5802) in front of librdkafka's mock cluster, which has neither. Writes its certificate to the named
file and its key to the current directory. Prints its address and serves until standard input closes.
"""

import contextlib
import hashlib
import hmac
import secrets
import socket
import socketserver
import ssl
import struct
import subprocess
import sys
import threading
from base64 import b64decode, b64encode

HOST = "127.0.0.1"
SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36
AUTHENTICATION_FAILED = 58
DIGESTS = {b"SCRAM-SHA-256": "sha256", b"SCRAM-SHA-512": "sha512"}
ITERATIONS = 4096


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def read_exactly(peer: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        part = peer.recv(size - len(data))
        if not part:
            raise ConnectionError("closed")
        data += part
    return data


def read_frame(peer: socket.socket) -> bytes:
    return read_exactly(peer, int.from_bytes(read_exactly(peer, 4), "big"))


def with_sasl(versions: bytes) -> bytes:
    """Adds the SASL requests to an ApiVersions response. The mock refuses the versions with another layout."""
    error, count = struct.unpack_from(">hi", versions)
    if error:
        return versions
    return struct.pack(">hi6h", 0, count + 2, SASL_HANDSHAKE, 0, 1, SASL_AUTHENTICATE, 0, 0) + versions[6:]


def advertised(port: int) -> bytes:
    return HOST.encode() + struct.pack(">i", port)


class Connection(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        with (
            contextlib.suppress(OSError),
            tls.wrap_socket(self.request, server_side=True) as self.client,
            socket.create_connection((HOST, mock_port)) as self.mock,
        ):
            while self.receive() == API_VERSIONS:
                self.respond(with_sasl(self.forward()))
            self.authenticate()
            while True:
                self.receive()
                # Otherwise the client would connect to the mock itself.
                self.respond(self.forward().replace(advertised(mock_port), advertised(own_port)))

    def receive(self) -> int:
        """Reads a request, and returns its type."""
        self.frame = read_frame(self.client)
        key, _, self.correlation_id, client_id_size = struct.unpack_from(">hh4sh", self.frame)
        self.body = self.frame[10 + client_id_size :]
        return key

    def forward(self) -> bytes:
        self.mock.sendall(sized(self.frame))
        return read_frame(self.mock)[4:]

    def respond(self, body: bytes) -> None:
        self.client.sendall(sized(self.correlation_id + body))

    def receive_scram(self) -> bytes:
        assert self.receive() == SASL_AUTHENTICATE
        return self.body[4:]

    def respond_scram(self, message: bytes, error: int = 0) -> None:
        self.respond(struct.pack(">hh", error, -1) + sized(message))

    def authenticate(self) -> None:
        """The current request must be the SASL handshake."""
        digest = DIGESTS[self.body[2:]]
        self.respond(struct.pack(">hi", 0, 1) + self.body)
        first = self.receive_scram().removeprefix(b"n,,")
        nonce = first.split(b",r=")[1] + secrets.token_hex().encode()
        salt = secrets.token_bytes()
        challenge = b"r=%b,s=%b,i=%d" % (nonce, b64encode(salt), ITERATIONS)
        self.respond_scram(challenge)
        final, proof = self.receive_scram().rsplit(b",p=", 1)
        transcript = b",".join([first, challenge, final])
        salted = hashlib.pbkdf2_hmac(digest, password.encode(), salt, ITERATIONS)
        client_key = hmac.digest(salted, b"Client Key", digest)
        signature = hmac.digest(hashlib.new(digest, client_key).digest(), transcript, digest)
        if b64decode(proof) != bytes(a ^ b for a, b in zip(client_key, signature)):
            self.respond_scram(b"", AUTHENTICATION_FAILED)
            # Wait for the client to read the refusal.
            self.receive()
            raise ConnectionError("wrong password")
        server_key = hmac.digest(salted, b"Server Key", digest)
        self.respond_scram(b"v=" + b64encode(hmac.digest(server_key, transcript, digest)))


mock, password, certificate = sys.argv[1:]
mock_port = int(mock.removeprefix(f"{HOST}:"))
request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem".split()
names = ["-subj", f"/CN={HOST}", "-addext", f"subjectAltName=IP:{HOST}"]
subprocess.run([*request, *names, "-out", certificate], check=True, capture_output=True)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(certificate, "key.pem")
server = socketserver.ThreadingTCPServer((HOST, 0), Connection)
server.daemon_threads = True
own_port = server.server_address[1]
threading.Thread(target=server.serve_forever, daemon=True).start()
print(f"{HOST}:{own_port}", flush=True)
sys.stdin.read()
