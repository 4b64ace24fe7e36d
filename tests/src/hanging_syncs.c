/* Holds each sync of the threads whose names contain HANGING_THREAD, while the file HANGING_SWITCH exists. For LD_PRELOAD. */
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_after_hang(long call, int file) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    while (strstr(thread, getenv("HANGING_THREAD")) && access(getenv("HANGING_SWITCH"), F_OK) == 0) usleep(20000);
    return syscall(call, file);
}

int fsync(int file) { return sync_after_hang(SYS_fsync, file); }

int fdatasync(int file) { return sync_after_hang(SYS_fdatasync, file); }
