// Faults of the disk and the clock for a process that runs with LD_PRELOAD=faults.so and FAULTS=PREFIX.
// Build it by `cc -shared -fPIC -o faults.so faults.c -ldl`.
//
// Each fault is a number in a symbolic link, which can be read without a descriptor:
//   ln -sfn 500 PREFIX.flush    each flush takes 500 ms longer
//   ln -sfn 5 PREFIX.errno      each flush fails with this error
//   ln -sfn 3600 PREFIX.clock   the wall clock is 3,600 s ahead
//   ln -sfn 3600 PREFIX.sleep   the machine has slept for 3,600 s, so the boot clock is ahead too
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long fault(const char *name) {
    const char *prefix = getenv("FAULTS");
    if (!prefix) return 0;
    char path[512], number[24] = "";
    int saved = errno;
    snprintf(path, sizeof path, "%s.%s", prefix, name);
    long value = readlink(path, number, sizeof number - 1) > 0 ? atol(number) : 0;
    errno = saved;
    return value;
}

static int flush_fails(void) {
    // Short sleeps let a hanging flush end with its fault.
    for (long ms = 0; ms < fault("flush"); ms += 10) usleep(10000);
    int error = fault("errno");
    if (error) errno = error;
    return error;
}

int fsync(int fd) { return flush_fails() ? -1 : syscall(SYS_fsync, fd); }

int fdatasync(int fd) { return flush_fails() ? -1 : syscall(SYS_fdatasync, fd); }

int clock_gettime(clockid_t id, struct timespec *time) {
    static int (*_Atomic next)(clockid_t, struct timespec *);
    if (!next) next = dlsym(RTLD_NEXT, "clock_gettime");
    if (next(id, time)) return -1;
    if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) time->tv_sec += fault("clock") + fault("sleep");
    if (id == CLOCK_BOOTTIME) time->tv_sec += fault("sleep");
    return 0;
}
