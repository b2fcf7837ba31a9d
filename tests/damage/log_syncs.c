/* Preloaded into a node under test, to print the path of every file and directory that the node syncs. */
#define _GNU_SOURCE
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

static int logged(long call, int file) {
    char link[32];
    char path[512] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0) dprintf(STDERR_FILENO, "synced %s\n", path);
    return syscall(call, file);
}

int fsync(int file) { return logged(SYS_fsync, file); }

int fdatasync(int file) { return logged(SYS_fdatasync, file); }
