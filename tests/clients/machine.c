// Changes what a process sees of its machine. The scenarios load it with LD_PRELOAD.
//
//   CLOCK_SHIFT_FILE    a file with a number of seconds, which is added to the wall clock and to the time since boot. The
//                       monotonic clock stays, so a rise of the number looks like a sleep of the machine.
//   CLUSTER_ADDRESSES   the IP addresses of the name cluster.test in their fixed order, separated by commas. Names below
//                       it, such as db1.cluster.test, have the same.
//   LOOKUP_DELAY_FILE   a file with the seconds that a lookup of these names takes. With a negative number, it then fails.
//   NAME_DELETED_FILE   a file with 1 if these names no longer exist. That answer takes 0.2 s.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static long number_in(const char *variable) {
    const char *path = getenv(variable);
    char text[32] = {0};
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return 0;
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atol(text) : 0;
}

static long clock_shift(void) { return number_in("CLOCK_SHIFT_FILE"); }

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE || clock == CLOCK_BOOTTIME) now->tv_sec += clock_shift();
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    int result = syscall(SYS_gettimeofday, now, zone);
    now->tv_sec += clock_shift();
    return result;
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *addresses = getenv("CLUSTER_ADDRESSES");
    int is_numeric = hints && hints->ai_flags & AI_NUMERICHOST;
    if (!name || !addresses || is_numeric || !strstr(name, "cluster.test")) return real(name, service, hints, found);

    long delay = number_in("LOOKUP_DELAY_FILE");
    sleep(labs(delay));
    if (delay < 0) return EAI_AGAIN;
    if (number_in("NAME_DELETED_FILE")) {
        usleep(200000);
        return EAI_NONAME;
    }

    struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};
    char list[256], *rest = list, *address;
    snprintf(list, sizeof list, "%s", addresses);
    // The C library frees each entry on its own, so its lists can be joined.
    while ((address = strsep(&rest, ","))) {
        int error = real(address, service, &numeric, found);
        if (error) return error;
        found = &(*found)->ai_next;
    }
    return 0;
}
