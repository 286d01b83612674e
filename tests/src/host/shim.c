/* Preloaded into a broker by host.rs. Shifts its wall clock, delays its syncs and lookups, fails its file calls, and sets its
   memory reading, as a shared file says. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netdb.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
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
    atomic_int disk_error;
    atomic_int failed_calls;
    atomic_int finished_syncs;
    atomic_uint finished_syncs_micros;
    atomic_int resident_kb;
    atomic_int swapped_kb;
    atomic_int machine_kb;
    atomic_int available_kb;
    atomic_int starts;
} unmapped, *control = &unmapped;

/* The same numbers as `DiskError` in host.rs. */
enum disk_error { NO_ERROR, READS, IO, NO_SPACE, NO_FILES };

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

static long long monotonic_micros(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000LL + now.tv_nsec / 1000;
}

#define NOT_DELAYED (-1)
#define SYNC_POLL_MICROS 10000

/* Reads the delay again while it waits, so that the test can release a sync that hangs. Returns when the sync began. */
static long long delay_sync(void) {
    if (control->sync_delay_ms == 0) {
        return NOT_DELAYED;
    }
    control->delayed_syncs++;
    long long started = monotonic_micros();
    long long left;
    while ((left = started + control->sync_delay_ms * 1000LL - monotonic_micros()) > 0) {
        usleep(left < SYNC_POLL_MICROS ? left : SYNC_POLL_MICROS);
    }
    return started;
}

/* Records the time of a delayed sync, and passes its result on. */
static int finish_sync(long long started, int result) {
    if (started != NOT_DELAYED) {
        control->finished_syncs_micros += monotonic_micros() - started;
        control->finished_syncs++;
    }
    return result;
}

/* Whether a call for this path fails now. It then sets errno. */
static bool path_fails(enum disk_error kind, int error, const char *path) {
    if (control->disk_error != (int)kind || !strstr(path, "sessions/raft")) {
        return false;
    }
    control->failed_calls++;
    errno = error;
    return true;
}

static bool file_fails(enum disk_error kind, int error, int file) {
    if (control->disk_error != (int)kind) {
        return false;
    }
    char link[32];
    char path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) > 0 && path_fails(kind, error, path);
}

static int open_sizes(const char *format, int first_kb, int second_kb) {
    int file = memfd_create("sizes", MFD_CLOEXEC);
    dprintf(file, format, first_kb, second_kb);
    lseek(file, 0, SEEK_SET);
    return file;
}

int open64(const char *path, int flags, ...) {
    int resident_kb = control->resident_kb;
    if (resident_kb > 0 && strcmp(path, "/proc/self/status") == 0) {
        return open_sizes("VmRSS: %d kB\nVmSwap: %d kB\n", resident_kb, control->swapped_kb);
    }
    int machine_kb = control->machine_kb;
    if (machine_kb > 0 && strcmp(path, "/proc/meminfo") == 0) {
        return open_sizes("MemTotal: %d kB\nMemAvailable: %d kB\n", machine_kb, control->available_kb);
    }
    va_list rest;
    va_start(rest, flags);
    bool has_mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
    mode_t mode = has_mode ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    if (path_fails(NO_FILES, ENFILE, path) || ((flags & O_CREAT) && path_fails(NO_SPACE, ENOSPC, path))) {
        return -1;
    }
    return syscall(SYS_openat, AT_FDCWD, path, flags | O_LARGEFILE, mode);
}

DIR *opendir(const char *path) {
    DIR *(*real)(const char *) = dlsym(RTLD_NEXT, "opendir");
    return path_fails(NO_FILES, ENFILE, path) ? NULL : real(path);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    bool fails = file_fails(READS, EIO, file) || file_fails(IO, EIO, file);
    return fails ? -1 : syscall(SYS_pread64, file, bytes, count, offset);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    bool fails = file_fails(IO, EIO, file) || file_fails(NO_SPACE, ENOSPC, file);
    return fails ? -1 : syscall(SYS_pwrite64, file, bytes, count, offset);
}

int fsync(int file) {
    long long started = delay_sync();
    return finish_sync(started, file_fails(IO, EIO, file) ? -1 : syscall(SYS_fsync, file));
}

int fdatasync(int file) {
    long long started = delay_sync();
    return finish_sync(started, file_fails(IO, EIO, file) ? -1 : syscall(SYS_fdatasync, file));
}

/* sled syncs its log with this call. */
int sync_file_range(int file, off64_t offset, off64_t bytes, unsigned flags) {
    int (*real)(int, off64_t, off64_t, unsigned) = dlsym(RTLD_NEXT, "sync_file_range");
    long long started = delay_sync();
    return finish_sync(started, real(file, offset, bytes, flags));
}

/* Three lookups in a row take longer than a test waits for a start. */
#define FAILED_LOOKUP_MICROS 30000000

/* Resolves test-node-N to 127.0.0.N without a name server. */
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **) = dlsym(RTLD_NEXT, "getaddrinfo");
    int node;
    if (!name || sscanf(name, "test-node-%d", &node) != 1) {
        return real(name, service, hints, found);
    }
    if (control->unresolved_node == node) {
        control->delayed_lookups++;
        long long started = monotonic_micros();
        while (control->unresolved_node == node && monotonic_micros() - started < FAILED_LOOKUP_MICROS) {
            usleep(100000);
        }
        return EAI_AGAIN;
    }
    char address[32];
    snprintf(address, sizeof address, "127.0.0.%d", node);
    return real(address, service, hints, found);
}
