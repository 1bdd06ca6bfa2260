/* A library preloaded into a node to make fsync and fdatasync fail, slow down or hang.
 *
 * JEPSEN_FSYNC_CONTROL names a control file whose contents select the behavior:
 *   "error"    fail with EIO
 *   "delay N"  sleep N milliseconds first
 *   "hang"     block until the contents change
 * Any other contents have no effect. Each affected call appends one byte to "<control>.count",
 * which the harness reads as evidence that the fault took effect. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static void count_call(const char *control)
{
    char count[4096];
    int file;
    snprintf(count, sizeof count, "%s.count", control);
    if ((file = open(count, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600)) < 0)
        return;
    /* If this write fails, the harness finds no evidence and fails the run. */
    ssize_t written = write(file, "x", 1);
    (void)written;
    close(file);
}

/* Blocks while the control file contains "hang". */
static void hang(const char *control)
{
    char text[4] = "hang";
    int file;
    while (strncmp(text, "hang", 4) == 0) {
        struct timespec pause = {0, 20000000};
        nanosleep(&pause, NULL);
        memset(text, 0, sizeof text);
        if ((file = open(control, O_RDONLY | O_CLOEXEC)) < 0)
            return;
        if (read(file, text, sizeof text) < 0)
            text[0] = 0;
        close(file);
    }
}

static int act(void)
{
    const char *control = getenv("JEPSEN_FSYNC_CONTROL");
    char text[32] = {0};
    long ms = 0;
    int file, failed = 0;
    if (control == NULL || (file = open(control, O_RDONLY | O_CLOEXEC)) < 0)
        return 0;
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    if (length <= 0)
        return 0;
    if (strncmp(text, "hang", 4) == 0) {
        count_call(control);
        hang(control);
        return 0;
    }
    if (strncmp(text, "error", 5) == 0)
        failed = 1;
    else if (sscanf(text, "delay %ld", &ms) == 1 && ms > 0) {
        struct timespec pause = {ms / 1000, (ms % 1000) * 1000000};
        nanosleep(&pause, NULL);
    } else
        return 0;
    count_call(control);
    return failed;
}

typedef int (*sync_fn)(int);

int fsync(int fd)
{
    static sync_fn next;
    if (next == NULL)
        next = (sync_fn)dlsym(RTLD_NEXT, "fsync");
    if (act()) {
        errno = EIO;
        return -1;
    }
    return next(fd);
}

int fdatasync(int fd)
{
    static sync_fn next;
    if (next == NULL)
        next = (sync_fn)dlsym(RTLD_NEXT, "fdatasync");
    if (act()) {
        errno = EIO;
        return -1;
    }
    return next(fd);
}
