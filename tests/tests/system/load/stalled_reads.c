/* Lets each read of a value file wait while the file that STALLED_READS names exists. For LD_PRELOAD. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int file, void *buffer, size_t length, off_t offset) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/values/")) {
        while (access(getenv("STALLED_READS"), F_OK) == 0) {
            usleep(10000);
        }
    }
    return syscall(SYS_pread64, file, buffer, length, offset);
}
