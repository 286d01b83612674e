/* Preloaded into a broker by syncs.rs. Counts its syncs in a shared file, and changes nothing else. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static atomic_ullong *syncs;

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("PERF_SYNCS_FILE");
    int file = path ? open(path, O_RDWR) : -1;
    syncs = mmap(NULL, sizeof *syncs, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (syncs == MAP_FAILED) {
        perror("cannot map PERF_SYNCS_FILE");
        abort();
    }
    close(file);
}

int fsync(int file) {
    ++*syncs;
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    ++*syncs;
    return syscall(SYS_fdatasync, file);
}
