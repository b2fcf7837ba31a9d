/* Preloaded into a node under test, to give it a wrong clock, or a slow or faulty disk.
   machine.rs writes the control file. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum operation { NONE, READ, WRITE, FSYNC, ANY };
enum { POLL_MS = 10 };

static const volatile struct control {
    int64_t clock_offset_s;
    int64_t operation;
    /* Negative: the operation fails with EIO. */
    int64_t delay_ms;
    /* The disk fault affects the files whose path contains this text. */
    char path[64];
    /* Added to every fsync, with or without a fault. */
    int64_t fsync_us;
} *control;

static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void map_control_file(void) {
    int file = open(getenv("MACHINE_CONTROL_FILE"), O_RDONLY);
    void *mapped = mmap(NULL, sizeof(struct control), PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    control = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (!control) return syscall(SYS_clock_gettime, clock, now);
    int result = real_clock_gettime(clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += control->clock_offset_s;
    return result;
}

static int is_faulty(enum operation operation) {
    return control && (control->operation == operation || control->operation == ANY);
}

/* Applies the current disk fault to one operation, and returns whether the operation fails. */
static int fails_at(enum operation operation, const char *path) {
    if (!is_faulty(operation) || !strstr(path, (const char *)control->path)) return 0;
    if (control->delay_ms < 0) {
        errno = EIO;
        return 1;
    }
    for (int64_t waited = 0; is_faulty(operation) && waited < control->delay_ms; waited += POLL_MS)
        usleep(POLL_MS * 1000);
    return 0;
}

static int fails(enum operation operation, int file) {
    if (!is_faulty(operation)) return 0;
    char link[32];
    char path[512] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) >= 0 && fails_at(operation, path);
}

int open64(const char *path, int flags, ...) {
    va_list arguments;
    va_start(arguments, flags);
    mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(arguments, mode_t) : 0;
    va_end(arguments);
    return fails_at(ANY, path) ? -1 : syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int statx(int directory, const char *path, int flags, unsigned mask, struct statx *found) {
    /* Rust's standard library probes for this call with a null path. */
    const char *volatile given = path;
    return given && fails_at(ANY, given) ? -1 : syscall(SYS_statx, directory, given, flags, mask, found);
}

static void wait_for_disk(void) {
    if (control && control->fsync_us > 0) usleep(control->fsync_us);
}

int fsync(int file) {
    wait_for_disk();
    return fails(FSYNC, file) ? -1 : syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    wait_for_disk();
    return fails(FSYNC, file) ? -1 : syscall(SYS_fdatasync, file);
}

ssize_t read(int file, void *data, size_t size) {
    return fails(READ, file) ? -1 : syscall(SYS_read, file, data, size);
}

ssize_t pread64(int file, void *data, size_t size, off64_t offset) {
    return fails(READ, file) ? -1 : syscall(SYS_pread64, file, data, size, offset);
}

ssize_t write(int file, const void *data, size_t size) {
    return fails(WRITE, file) ? -1 : syscall(SYS_write, file, data, size);
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    return fails(WRITE, file) ? -1 : syscall(SYS_writev, file, parts, count);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset) {
    return fails(WRITE, file) ? -1 : syscall(SYS_pwrite64, file, data, size, offset);
}
