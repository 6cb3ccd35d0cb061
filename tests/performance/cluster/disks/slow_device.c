// A FUSE file in memory that answers each write after a fixed delay. Writes overlap; reads and syncs take no time.
// Arguments: an existing file to mount on, the size in bytes, and the delay in microseconds. Ends when it is unmounted.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { MAX_WRITE_BYTES = 1 << 20, MAX_PENDING = 1024, SECOND_NS = 1000000000 };

static int device;
static char *contents;
static uint64_t size, delay_ns;

// The writes that wait for their answer. All have the same delay, so the oldest is due first.
static struct pending { uint64_t unique, due_ns; uint32_t bytes; } pending[MAX_PENDING];
static uint64_t answered, received;

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void reply(uint64_t unique, int error, void *body, size_t bytes) {
    struct fuse_out_header header = {.len = sizeof header + bytes, .error = -error, .unique = unique};
    struct iovec parts[] = {{&header, sizeof header}, {body, bytes}};
    // ENOENT means that the request was interrupted.
    if (writev(device, parts, 2) < 0 && errno != ENOENT) err(1, "cannot reply");
}

static void handle(struct fuse_in_header *request) {
    switch (request->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {
            .major = FUSE_KERNEL_VERSION, .minor = FUSE_KERNEL_MINOR_VERSION, .max_write = MAX_WRITE_BYTES,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
            .max_pages = MAX_WRITE_BYTES / 4096, .max_background = MAX_PENDING / 2, .congestion_threshold = MAX_PENDING / 2,
        };
        reply(request->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_GETATTR: {
        struct fuse_attr_out out = {.attr_valid = 86400, .attr = {.ino = 1, .size = size, .mode = S_IFREG | 0600, .nlink = 1}};
        reply(request->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_OPEN:
        reply(request->unique, 0, &(struct fuse_open_out){0}, sizeof(struct fuse_open_out));
        break;
    case FUSE_STATFS:
        reply(request->unique, 0, &(struct fuse_statfs_out){.st.bsize = 4096}, sizeof(struct fuse_statfs_out));
        break;
    case FUSE_READ: {
        struct fuse_read_in *in = (void *)(request + 1);
        if (in->offset + in->size > size) reply(request->unique, EIO, NULL, 0);
        else reply(request->unique, 0, contents + in->offset, in->size);
        break;
    }
    case FUSE_WRITE: {
        struct fuse_write_in *in = (void *)(request + 1);
        if (in->offset + in->size > size || received - answered == MAX_PENDING) {
            reply(request->unique, EIO, NULL, 0);
            break;
        }
        pending[received++ % MAX_PENDING] = (struct pending){request->unique, now_ns() + delay_ns, in->size};
        memcpy(contents + in->offset, in + 1, in->size);
        break;
    }
    case FUSE_FORGET: case FUSE_BATCH_FORGET: case FUSE_INTERRUPT:
        break;
    default:
        // After this answer to a sync, the kernel completes all later ones by itself.
        reply(request->unique, ENOSYS, NULL, 0);
    }
}

// Returns the time until the next write is due, or a second if there is none.
static struct timespec answer_due_writes(void) {
    for (; answered < received; answered++) {
        struct pending *oldest = &pending[answered % MAX_PENDING];
        uint64_t now = now_ns();
        if (now < oldest->due_ns) return (struct timespec){(oldest->due_ns - now) / SECOND_NS, (oldest->due_ns - now) % SECOND_NS};
        reply(oldest->unique, 0, &(struct fuse_write_out){.size = oldest->bytes}, sizeof(struct fuse_write_out));
    }
    return (struct timespec){1, 0};
}

int main(int count, char **arguments) {
    if (count != 4) errx(2, "expected a file, a size in bytes and a delay in microseconds");
    size = strtoull(arguments[2], NULL, 10);
    delay_ns = strtoull(arguments[3], NULL, 10) * 1000;
    contents = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (contents == MAP_FAILED) err(1, "cannot allocate the contents");
    if ((device = open("/dev/fuse", O_RDWR | O_NONBLOCK)) < 0) err(1, "cannot open /dev/fuse");
    char options[100];
    snprintf(options, sizeof options, "fd=%d,rootmode=%o,user_id=0,group_id=0,allow_other", device, S_IFREG);
    if (mount("slow-device", arguments[1], "fuse", MS_NOSUID | MS_NODEV, options)) err(1, "cannot mount %s", arguments[1]);
    prctl(PR_SET_TIMERSLACK, 1);
    puts("mounted");
    fflush(stdout);

    static uint64_t buffer[(MAX_WRITE_BYTES + 4096) / sizeof(uint64_t)];
    for (;;) {
        struct timespec timeout = answer_due_writes();
        if (ppoll(&(struct pollfd){device, POLLIN, 0}, 1, &timeout, NULL) <= 0) continue;
        if (read(device, buffer, sizeof buffer) > 0) handle((void *)buffer);
        else if (errno == ENODEV) return 0;
        else if (errno != EAGAIN && errno != EINTR && errno != ENOENT) err(1, "cannot read a request");
    }
}
