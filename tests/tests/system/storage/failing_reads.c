/* Lets each read of a value file fail with EIO while the file that FAILING_READS names exists. For LD_PRELOAD. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int file, void *buffer, size_t length, off_t offset) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (access(getenv("FAILING_READS"), F_OK) == 0 && readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/values/")) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_pread64, file, buffer, length, offset);
}
