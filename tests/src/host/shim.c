/* Preloaded into a broker by host.rs. Shifts its wall clock and delays its syncs and lookups, as a shared file says. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* The same order as `Field` in host.rs. */
static struct {
    atomic_int clock_offset_secs;
    atomic_int sync_delay_ms;
    atomic_int delayed_syncs;
    atomic_int unresolved_node;
    atomic_int delayed_lookups;
    atomic_int starts;
} unmapped, *control = &unmapped;

static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("HOST_CONTROL_FILE");
    int file = path ? open(path, O_RDWR) : -1;
    void *mapped = mmap(NULL, sizeof unmapped, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) {
        perror("cannot map HOST_CONTROL_FILE");
        abort();
    }
    close(file);
    control = mapped;
    control->starts++;
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    /* Another library's constructor may ask before ours has run. */
    int result = real_clock_gettime ? real_clock_gettime(clock, now) : syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += control->clock_offset_secs;
    }
    return result;
}

static long long monotonic_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

/* Reads the delay again while it waits, so that the test can release a sync that hangs. */
static void delay_sync(void) {
    if (control->sync_delay_ms == 0) {
        return;
    }
    control->delayed_syncs++;
    long long started = monotonic_ms();
    while (monotonic_ms() - started < control->sync_delay_ms) {
        usleep(10000);
    }
}

int fsync(int file) {
    delay_sync();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay_sync();
    return syscall(SYS_fdatasync, file);
}

/* sled syncs its log with this call. */
int sync_file_range(int file, off64_t offset, off64_t bytes, unsigned flags) {
    int (*real)(int, off64_t, off64_t, unsigned) = dlsym(RTLD_NEXT, "sync_file_range");
    delay_sync();
    return real(file, offset, bytes, flags);
}

/* Three lookups in a row take longer than a test waits for a start. */
#define FAILED_LOOKUP_MS 30000

/* Resolves test-node-N to 127.0.0.N without a name server. */
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **) = dlsym(RTLD_NEXT, "getaddrinfo");
    int node;
    if (!name || sscanf(name, "test-node-%d", &node) != 1) {
        return real(name, service, hints, found);
    }
    if (control->unresolved_node == node) {
        control->delayed_lookups++;
        long long started = monotonic_ms();
        while (control->unresolved_node == node && monotonic_ms() - started < FAILED_LOOKUP_MS) {
            usleep(100000);
        }
        return EAI_AGAIN;
    }
    char address[32];
    snprintf(address, sizeof address, "127.0.0.%d", node);
    return real(address, service, hints, found);
}
