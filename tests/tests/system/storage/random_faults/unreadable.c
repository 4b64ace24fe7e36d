/* Fails each read of a file that has the sticky bit, as a bad disk does. For LD_PRELOAD. */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(int file) {
    struct stat status;
    int is_marked = fstat(file, &status) == 0 && S_ISREG(status.st_mode) && (status.st_mode & S_ISVTX);
    if (is_marked) errno = EIO;
    return is_marked;
}

ssize_t read(int file, void *to, size_t count) { return fails(file) ? -1 : syscall(SYS_read, file, to, count); }

ssize_t pread64(int file, void *to, size_t count, off64_t at) {
    return fails(file) ? -1 : syscall(SYS_pread64, file, to, count, at);
}
