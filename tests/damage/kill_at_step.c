/* Preloaded into a node under test, to kill it just before its Nth change to the files below a directory.
 * With KILL_ONLY_AT_SYNC, only fsyncs count. */
#define _GNU_SOURCE
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static atomic_long steps;

static void step_on_path(const char *path) {
    if (strstr(path, getenv("KILL_DIRECTORY")) && ++steps == atol(getenv("KILL_STEP"))) kill(getpid(), SIGKILL);
}

static void step_on_file(int file) {
    char link[32];
    char path[512] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0) step_on_path(path);
}

int mkdir(const char *path, mode_t mode) {
    if (!getenv("KILL_ONLY_AT_SYNC")) step_on_path(path);
    return syscall(SYS_mkdirat, AT_FDCWD, path, mode);
}

int fsync(int file) {
    step_on_file(file);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    step_on_file(file);
    return syscall(SYS_fdatasync, file);
}

ssize_t write(int file, const void *data, size_t size) {
    if (!getenv("KILL_ONLY_AT_SYNC")) step_on_file(file);
    return syscall(SYS_write, file, data, size);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset) {
    if (!getenv("KILL_ONLY_AT_SYNC")) step_on_file(file);
    return syscall(SYS_pwrite64, file, data, size, offset);
}
