// Preloaded into a process, this advances its wall clock and the clock of its scheduler by the two numbers of seconds in the
// file that SKIPPING_CLOCK names. The monotonic clock stays real.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { WALL, SCHEDULER };

static const volatile int64_t *seconds;
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_statx)(int, const char *, int, unsigned, struct statx *);

__attribute__((constructor)) static void load(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_statx = dlsym(RTLD_NEXT, "statx");
    int file = open(getenv("SKIPPING_CLOCK"), O_RDONLY);
    seconds = mmap(NULL, 2 * sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
    if (seconds == MAP_FAILED) abort();
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!seconds) load();
    int result = real_clock_gettime(clock, time);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) time->tv_sec += seconds[WALL];
    if (clock == CLOCK_MONOTONIC_COARSE) time->tv_sec += seconds[SCHEDULER];
    return result;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

// Otherwise a file that was just written would look old.
int statx(int directory, const char *path, int flags, unsigned mask, struct statx *status) {
    int result = real_statx(directory, path, flags, mask, status);
    if (result == 0) status->stx_mtime.tv_sec += seconds[WALL];
    return result;
}
