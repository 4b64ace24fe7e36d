/* Delays each fdatasync by 0.4 s while the file that SLOW_DISK names exists. For LD_PRELOAD. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(400000);
    return syscall(SYS_fdatasync, file);
}
