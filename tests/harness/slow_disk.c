// Delays every sync and synchronous write by as many milliseconds as SLOW_DISK_FILE has bytes. Load it with LD_PRELOAD.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(void) {
    struct stat file;
    if (stat(getenv("SLOW_DISK_FILE"), &file) == 0 && file.st_size > 0) {
        usleep(file.st_size * 1000);
    }
}

int fsync(int descriptor) {
    delay();
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    delay();
    return syscall(SYS_fdatasync, descriptor);
}

ssize_t pwrite64(int descriptor, const void *bytes, size_t count, off64_t offset) {
    if (fcntl(descriptor, F_GETFL) & O_DSYNC) {
        delay();
    }
    return syscall(SYS_pwrite64, descriptor, bytes, count, offset);
}
