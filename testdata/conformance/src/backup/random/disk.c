// Preloaded into `mews backup`, it watches the changes of the folder that DISK_FOLDER names.
// With DISK_ROOM, the folder can grow by only so many bytes. With DISK_LAST_CHANGE, the program is
// killed after that many changes.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static const char *folder;
static long long capacity = -1;
static long last_change = -1;
static atomic_long changes;

// The lock protects `usage`, and keeps two threads from taking the same room.
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static long long usage;

static int add_file(const char *path, const struct stat *file, int kind) {
    if (kind == FTW_F) usage += file->st_size;
    return 0;
}

static long long measure_usage(void) {
    usage = 0;
    ftw(folder, add_file, 16);
    return usage;
}

__attribute__((constructor)) static void read_settings(void) {
    folder = getenv("DISK_FOLDER");
    if (!folder) abort();
    const char *room = getenv("DISK_ROOM"), *last = getenv("DISK_LAST_CHANGE");
    if (room) capacity = measure_usage() + atoll(room);
    if (last) last_change = atol(last);
}

// A call that has failed has changed nothing, so it does not count.
static long count_change(long result) {
    if (result >= 0 && ++changes == last_change) kill(getpid(), SIGKILL);
    return result;
}

static int is_in_folder(int file) {
    char link[32], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t len = readlink(link, path, sizeof path);
    return folder && len >= (ssize_t)strlen(folder) && memcmp(path, folder, strlen(folder)) == 0;
}

// As on a real disk, the last write that finds any room is cut short.
static ssize_t write_within_capacity(int file, const void *bytes, size_t len) {
    pthread_mutex_lock(&lock);
    long long room = capacity - measure_usage();
    ssize_t written = -1;
    errno = ENOSPC;
    if (room > 0) written = syscall(SYS_write, file, bytes, len < room ? len : room);
    pthread_mutex_unlock(&lock);
    return written;
}

ssize_t write(int file, const void *bytes, size_t len) {
    if (!is_in_folder(file)) return syscall(SYS_write, file, bytes, len);
    if (capacity < 0) return count_change(syscall(SYS_write, file, bytes, len));
    return count_change(write_within_capacity(file, bytes, len));
}

int rename(const char *old, const char *new) {
    return count_change(syscall(SYS_renameat2, AT_FDCWD, old, AT_FDCWD, new, 0));
}

int mkdir(const char *path, mode_t mode) {
    return count_change(syscall(SYS_mkdirat, AT_FDCWD, path, mode));
}

int unlinkat(int parent, const char *path, int flags) {
    return count_change(syscall(SYS_unlinkat, parent, path, flags));
}

int unlink(const char *path) { return unlinkat(AT_FDCWD, path, 0); }

int rmdir(const char *path) { return unlinkat(AT_FDCWD, path, AT_REMOVEDIR); }
