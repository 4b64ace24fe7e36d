/* Makes one call to the file system fail, by LD_PRELOAD. A thread asks for it by opening a path that does not exist:
 *   /fail-call/NUMBER/ERRNO   from now on, the NUMBER-th call of this thread (counted from 1) fails with ERRNO
 *   /fail-call/end            no call fails any more; the error is EEXIST if one did
 *   /fail-call/rename         each `rename` of this thread fails from now on
 * What only `open` can answer (EMFILE) is EIO for the other calls. The engine renames by a system call of its own, not by the
 * C library, so the kernel has to refuse it. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <unistd.h>

static __thread long left;
static __thread int error_number;
static __thread int has_failed;

static int fails(int is_open) {
    if (left == 0 || --left != 0) return 0;
    has_failed = 1;
    errno = error_number == EMFILE && !is_open ? EIO : error_number;
    return 1;
}

static void refuse_renames(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
#ifdef SYS_rename
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_rename, 2, 0),
#else
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_renameat, 2, 0),
#endif
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_renameat2, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EIO),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program);
}

static int is_request(const char *path) {
    static const char prefix[] = "/fail-call/";
    if (strncmp(path, prefix, sizeof prefix - 1) != 0) return 0;
    path += sizeof prefix - 1;
    errno = ENOENT;
    if (strcmp(path, "rename") == 0) {
        refuse_renames();
        has_failed = 1;
    } else if (sscanf(path, "%ld/%d", &left, &error_number) == 2) {
        has_failed = 0;
    } else {
        left = 0;
        if (has_failed) errno = EEXIST;
    }
    return 1;
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))
#define WRAP(type, name, parameters, arguments)          \
    type name parameters {                               \
        if (fails(0)) return (type)-1;                   \
        return REAL(name) arguments;                     \
    }

int open64(const char *path, int flags, ...) {
    va_list list;
    va_start(list, flags);
    mode_t mode = va_arg(list, mode_t);
    va_end(list);
    if (is_request(path) || fails(1)) return -1;
    return REAL(open64)(path, flags, mode);
}

DIR *opendir(const char *path) {
    if (fails(1)) return NULL;
    return REAL(opendir)(path);
}

struct dirent64 *readdir64(DIR *directory) {
    if (fails(0)) return NULL;
    return REAL(readdir64)(directory);
}

WRAP(ssize_t, read, (int file, void *buffer, size_t size), (file, buffer, size))
WRAP(ssize_t, pread64, (int file, void *buffer, size_t size, off64_t at), (file, buffer, size, at))
WRAP(ssize_t, write, (int file, const void *buffer, size_t size), (file, buffer, size))
WRAP(off64_t, lseek64, (int file, off64_t at, int whence), (file, at, whence))
WRAP(int, statx, (int at, const char *path, int flags, unsigned mask, struct statx *found), (at, path, flags, mask, found))
WRAP(int, fsync, (int file), (file))
WRAP(int, fdatasync, (int file), (file))
WRAP(int, unlink, (const char *path), (path))
