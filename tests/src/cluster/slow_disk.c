/* A library that servers preload, so that tests can delay their calls of fsync and fdatasync.
 *
 * SYNC_DELAY_FILE is the path of a file whose size is the delay in milliseconds. A size changes atomically, and
 * reading it takes no descriptor. Without the file there is no delay.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int sync_late(long call, int file) {
    const char *path = getenv("SYNC_DELAY_FILE");
    struct stat delay;
    if (path && stat(path, &delay) == 0 && delay.st_size > 0) {
        struct timespec left = {delay.st_size / 1000, delay.st_size % 1000 * 1000000};
        while (nanosleep(&left, &left) != 0 && errno == EINTR) {
        }
    }
    return (int)syscall(call, file);
}

int fsync(int file) {
    return sync_late(SYS_fsync, file);
}

int fdatasync(int file) {
    return sync_late(SYS_fdatasync, file);
}
