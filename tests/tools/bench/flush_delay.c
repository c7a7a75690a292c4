// Preloaded into a server, it imitates a network volume: each flush takes FLUSH_DELAY_NS longer.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>

typedef int flush_function(int);

static int delayed(const char *name, int file) {
    struct timespec left = {.tv_nsec = FLUSH_DELAY_NS};
    while (nanosleep(&left, &left) != 0) {
    }
    flush_function *real = (flush_function *)dlsym(RTLD_NEXT, name);
    return real(file);
}

int fsync(int file) { return delayed("fsync", file); }

int fdatasync(int file) { return delayed("fdatasync", file); }
