// Counts the calls that allocate from glibc's heap. Load it with LD_PRELOAD.
// The count is a 64-bit integer in the existing file that ALLOCATION_COUNT_FILE names.

#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

void *__libc_malloc(size_t size);
void *__libc_calloc(size_t items, size_t size);
void *__libc_realloc(void *old, size_t size);
void *__libc_memalign(size_t alignment, size_t size);

// The dynamic loader allocates before the constructor runs.
static uint64_t early_count;
static uint64_t *count = &early_count;

__attribute__((constructor)) static void map_count(void) {
    const char *path = getenv("ALLOCATION_COUNT_FILE");
    int file = path ? open(path, O_RDWR) : -1;
    void *mapped = mmap(NULL, sizeof *count, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) {
        perror("cannot map ALLOCATION_COUNT_FILE");
        _exit(1);
    }
    close(file);
    count = mapped;
}

static void *counted(void *allocation) {
    __atomic_fetch_add(count, 1, __ATOMIC_RELAXED);
    return allocation;
}

void *malloc(size_t size) { return counted(__libc_malloc(size)); }
void *calloc(size_t items, size_t size) { return counted(__libc_calloc(items, size)); }
void *realloc(void *old, size_t size) { return counted(__libc_realloc(old, size)); }
void *aligned_alloc(size_t alignment, size_t size) { return counted(__libc_memalign(alignment, size)); }

int posix_memalign(void **result, size_t alignment, size_t size) {
    void *allocation = aligned_alloc(alignment, size);
    if (!allocation) return ENOMEM;
    *result = allocation;
    return 0;
}
