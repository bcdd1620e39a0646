/*
 * A preloaded library that makes the disk under one directory fail.
 *
 *     cc -shared -fPIC -o disk_faults.so disk_faults.c -ldl
 *     LD_PRELOAD=./disk_faults.so FAULTY_DIR=/tmp/data rmd --data-dir /tmp/data
 *     ln -s read-only /tmp/data.fault      the fault begins
 *     rm /tmp/data.fault                   the fault ends
 *
 * FAULTY_DIR must be a canonical path. The target of the link FAULTY_DIR.fault selects the fault:
 *
 *     io-error         every change and every sync fails with EIO
 *     read-only        every change and every sync fails with EROFS
 *     sync             every sync fails with EIO, although the data was written
 *     directory-sync   the same for directories only, so that the rename before it has happened
 *
 * Reads always work. The name of each failed call is appended to FAULTY_DIR.failures.
 */
#undef _FORTIFY_SOURCE
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

enum effect { CHANGE, SYNC };

/* Reads the target of a symbolic link. Returns 0 if there is no link. */
static int read_link(const char *link, char *target, size_t size)
{
    ssize_t length = readlink(link, target, size - 1);
    target[length < 0 ? 0 : length] = '\0';
    return length > 0;
}

static int is_inside(const char *path, const char *dir)
{
    size_t length = strlen(dir);
    return !strncmp(path, dir, length) && (path[length] == '/' || path[length] == '\0');
}

/* Returns the error that `fault` causes for a call on `path`, or 0. */
static int error_of(const char *fault, enum effect effect, const char *path)
{
    struct stat status;
    if (!strcmp(fault, "read-only"))
        return EROFS;
    if (!strcmp(fault, "io-error") || (effect == SYNC && !strcmp(fault, "sync")))
        return EIO;
    if (effect == SYNC && !strcmp(fault, "directory-sync"))
        return !stat(path, &status) && S_ISDIR(status.st_mode) ? EIO : 0;
    return 0;
}

static void log_failure(const char *dir, const char *call)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s.failures", dir);
    int log = REAL(open)(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
    if (log >= 0) {
        dprintf(log, "%s\n", call);
        close(log);
    }
}

/* Returns 1 and sets errno if the call on `path`, or on `fd` if `path` is NULL, must fail. */
static int fails(const char *call, enum effect effect, const char *path, int fd)
{
    char link[PATH_MAX], fault[32], target[PATH_MAX];
    const char *dir = getenv("FAULTY_DIR");
    int saved = errno, error = 0;
    if (!dir)
        return 0;
    snprintf(link, sizeof link, "%s.fault", dir);
    if (read_link(link, fault, sizeof fault)) {
        if (!path) {
            snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
            read_link(link, target, sizeof target);
            path = target;
        }
        if (is_inside(path, dir))
            error = error_of(fault, effect, path);
    }
    if (error)
        log_failure(dir, call);
    errno = error ? error : saved;
    return error != 0;
}

#define FAIL_CHANGE(type, name, parameters, arguments, path, fd)           \
    type name parameters                                                   \
    {                                                                      \
        return fails(#name, CHANGE, path, fd) ? -1 : REAL(name) arguments; \
    }

FAIL_CHANGE(ssize_t, write, (int fd, const void *data, size_t size), (fd, data, size), NULL, fd)
FAIL_CHANGE(ssize_t, writev, (int fd, const struct iovec *parts, int count), (fd, parts, count),
            NULL, fd)
FAIL_CHANGE(ssize_t, pwrite, (int fd, const void *data, size_t size, off_t at),
            (fd, data, size, at), NULL, fd)
FAIL_CHANGE(ssize_t, pwrite64, (int fd, const void *data, size_t size, off64_t at),
            (fd, data, size, at), NULL, fd)
FAIL_CHANGE(int, ftruncate, (int fd, off_t size), (fd, size), NULL, fd)
FAIL_CHANGE(int, ftruncate64, (int fd, off64_t size), (fd, size), NULL, fd)
FAIL_CHANGE(int, rename, (const char *from, const char *to), (from, to), to, -1)
FAIL_CHANGE(int, unlink, (const char *path), (path), path, -1)

#define FAIL_OPEN(name)                                                        \
    int name(const char *path, int flags, ...)                                 \
    {                                                                          \
        mode_t mode = 0;                                                       \
        if ((flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE) {           \
            va_list rest;                                                      \
            va_start(rest, flags);                                             \
            mode = va_arg(rest, mode_t);                                       \
            va_end(rest);                                                      \
        }                                                                      \
        if ((flags & O_ACCMODE) != O_RDONLY && fails(#name, CHANGE, path, -1)) \
            return -1;                                                         \
        return REAL(name)(path, flags, mode);                                  \
    }

FAIL_OPEN(open)
FAIL_OPEN(open64)

#define FAIL_SYNC(name)                                    \
    int name(int fd)                                       \
    {                                                      \
        int result = REAL(name)(fd);                       \
        return fails(#name, SYNC, NULL, fd) ? -1 : result; \
    }

FAIL_SYNC(fsync)
FAIL_SYNC(fdatasync)
