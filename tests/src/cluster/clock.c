/* A library that nodes preload, so that tests control their clocks. CLOCK_REALTIME can differ from the machine's and jump.
 * CLOCK_MONOTONIC can lag behind, as after the machine was suspended.
 *
 * SIMULATED_CLOCK_FILE is the path of a file with two 64-bit integers in native byte order. They are the nanoseconds to add to
 * each of the two clocks. Other clocks are unchanged, such as CLOCK_BOOTTIME, which also runs while a machine is suspended.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*next)(clockid_t, struct timespec *);
static const volatile long long *offsets;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("SIMULATED_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *mapped = file < 0 ? MAP_FAILED : mmap(NULL, 2 * sizeof(long long), PROT_READ, MAP_SHARED, file, 0);
    /* This finds the original function, which the one below replaces. */
    *(void **)&next = dlsym(RTLD_NEXT, "clock_gettime");
    if (mapped == MAP_FAILED || next == NULL) {
        abort();
    }
    offsets = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = next ? next(clock, time) : (int)syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC) && offsets) {
        long long by = offsets[clock == CLOCK_MONOTONIC], nanos = time->tv_nsec + by % 1000000000;
        time->tv_sec += by / 1000000000 + (nanos >= 1000000000) - (nanos < 0);
        time->tv_nsec = nanos + (nanos < 0 ? 1000000000 : nanos >= 1000000000 ? -1000000000 : 0);
    }
    return result;
}
