/* Sets the time of day to WRONG_SECONDS while the file that WRONG_CLOCK names exists. For LD_PRELOAD. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int status = (int)syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && access(getenv("WRONG_CLOCK"), F_OK) == 0) {
        time->tv_sec = atoll(getenv("WRONG_SECONDS"));
    }
    return status;
}
