/* A preloaded library that makes the disk under $FAILING_DIR fail while the file $FAILING_FLAG
 * exists. Each sync reports an error although the data arrived. After the first such error the
 * directory is read-only, as with errors=remount-ro. With $FAILING_AT_ONCE set, the directory is
 * read-only as soon as the flag exists. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static _Atomic int has_failed;

static int path_fails(const char *path) {
    const char *dir = getenv("FAILING_DIR");
    return strncmp(path, dir, strlen(dir)) == 0 && access(getenv("FAILING_FLAG"), F_OK) == 0;
}

static int file_fails(int fd) {
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && path_fails(path);
}

static int is_read_only(void) { return has_failed || getenv("FAILING_AT_ONCE"); }

static int fail(int error) {
    errno = error;
    return -1;
}

static int after_sync(int fd, int result) {
    if (!file_fails(fd))
        return result;
    has_failed = 1;
    return fail(EIO);
}

int fsync(int fd) { return after_sync(fd, NEXT(fsync)(fd)); }

int fdatasync(int fd) { return after_sync(fd, NEXT(fdatasync)(fd)); }

ssize_t write(int fd, const void *data, size_t size) {
    return is_read_only() && file_fails(fd) ? fail(EROFS) : NEXT(write)(fd, data, size);
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t at) {
    return is_read_only() && file_fails(fd) ? fail(EROFS) : NEXT(pwrite64)(fd, data, size, at);
}

int unlink(const char *path) {
    return is_read_only() && path_fails(path) ? fail(EROFS) : NEXT(unlink)(path);
}

int ftruncate64(int fd, off64_t size) {
    return is_read_only() && file_fails(fd) ? fail(EROFS) : NEXT(ftruncate64)(fd, size);
}
