/* Shortens or interrupts the writes to each regular file, and interrupts its syncs. The same happens to some reads
   if SHORT_READS is set. For LD_PRELOAD. */
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Of three calls of a thread, the first is interrupted and the second is short. Returns the length, or -1. */
static ssize_t allowed(int file, size_t length) {
    static __thread unsigned calls;
    struct stat status;
    if (file <= STDERR_FILENO || fstat(file, &status) != 0 || !S_ISREG(status.st_mode)) return length;
    switch (calls++ % 3) {
    case 0: errno = EINTR; return -1;
    case 1: return length - length / 2;
    default: return length;
    }
}

ssize_t write(int file, const void *bytes, size_t length) {
    ssize_t part = allowed(file, length);
    return part < 0 ? part : syscall(SYS_write, file, bytes, part);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off_t offset) {
    ssize_t part = allowed(file, length);
    return part < 0 ? part : syscall(SYS_pwrite64, file, bytes, part, offset);
}

/* The opening of a table needs several whole reads in a row. */
ssize_t pread64(int file, void *bytes, size_t length, off_t offset) {
    static __thread unsigned seed;
    ssize_t part = getenv("SHORT_READS") && rand_r(&seed) % 32 == 0 ? allowed(file, length) : (ssize_t)length;
    return part < 0 ? part : syscall(SYS_pread64, file, bytes, part, offset);
}

int fsync(int file) { return allowed(file, 0) < 0 ? -1 : syscall(SYS_fsync, file); }

int fdatasync(int file) { return allowed(file, 0) < 0 ? -1 : syscall(SYS_fdatasync, file); }

int ftruncate64(int file, off_t length) { return allowed(file, 0) < 0 ? -1 : syscall(SYS_ftruncate, file, length); }
