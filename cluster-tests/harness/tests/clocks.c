/* An LD_PRELOAD library that offsets a process's clocks. $CLOCKS names a file with two 20-character numbers, both in
 * milliseconds: the time spent suspended, which is subtracted from the monotonic clocks, and the offset of the wall
 * clock. They may change while the process runs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const char *text;

__attribute__((constructor)) static void begin(void) {
    const char *name = getenv("CLOCKS");
    int file = name ? open(name, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *mapped = mmap(NULL, 4096, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    if (mapped != MAP_FAILED) text = mapped;
}

static long long number(int index) {
    char digits[21] = {0};
    memcpy(digits, text + 20 * index, 20);
    return atoll(digits);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*next)(clockid_t, struct timespec *);
    if (!next) next = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = next(clock, now);
    if (result != 0 || !text) return result;
    long long ms = 0;
    if (clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME) ms = -number(0);
    if (clock == CLOCK_REALTIME) ms = number(1);
    now->tv_sec += ms / 1000;
    now->tv_nsec += ms % 1000 * 1000000;
    if (now->tv_nsec < 0) now->tv_nsec += 1000000000, now->tv_sec--;
    if (now->tv_nsec >= 1000000000) now->tv_nsec -= 1000000000, now->tv_sec++;
    return result;
}
