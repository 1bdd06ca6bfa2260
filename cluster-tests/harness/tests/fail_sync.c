/* An LD_PRELOAD library that injects fsync and fdatasync faults.
 * While the file $FAIL_SYNC exists, syncs of files under $FAIL_SYNC_UNDER fail with EIO, and their paths are appended
 * to $FAIL_SYNC.failed. While the file $SLOW_SYNC exists, each sync is delayed by the milliseconds that it contains. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int should_fail(int fd) {
    const char *trigger = getenv("FAIL_SYNC"), *under = getenv("FAIL_SYNC_UNDER");
    if (!trigger || !under || access(trigger, F_OK) != 0) return 0;
    char link[64], path[4096], note[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    if (strncmp(path, under, strlen(under)) != 0) return 0;
    snprintf(note, sizeof note, "%s.failed", trigger);
    int log_fd = open(note, O_WRONLY | O_APPEND | O_CREAT, 0644);
    if (log_fd >= 0) {
        dprintf(log_fd, "%s\n", path);
        close(log_fd);
    }
    errno = EIO;
    return 1;
}

static void slow(void) {
    const char *trigger = getenv("SLOW_SYNC");
    FILE *file = trigger ? fopen(trigger, "r") : NULL;
    int ms = 0;
    if (!file) return;
    if (fscanf(file, "%d", &ms) == 1)
        for (; ms > 0 && access(trigger, F_OK) == 0; ms -= 100) usleep((ms < 100 ? ms : 100) * 1000);
    fclose(file);
}

int fsync(int fd) {
    slow();
    if (should_fail(fd)) return -1;
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    return next(fd);
}

int fdatasync(int fd) {
    slow();
    if (should_fail(fd)) return -1;
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    return next(fd);
}
