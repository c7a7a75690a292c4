// Preloaded into the emulated binary, which starts itself to compile policies and for the nodes of `dev`.
// The kernel cannot run that file, so this starts the script in RESPAWN_WRAPPER instead.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char SELF[] = "/proc/self/exe";
static char program[PATH_MAX];

__attribute__((constructor)) static void initialize(void) {
    if (readlink(SELF, program, sizeof program - 1) < 0) abort();
    // Native child processes cannot load this library.
    unsetenv("LD_PRELOAD");
}

int posix_spawnp(pid_t *pid, const char *file, const posix_spawn_file_actions_t *actions,
                 const posix_spawnattr_t *attributes, char *const arguments[], char *const environment[]) {
    __typeof__(posix_spawnp) *spawn = dlsym(RTLD_NEXT, "posix_spawnp");
    if (strcmp(file, SELF) == 0 || strcmp(file, program) == 0) file = getenv("RESPAWN_WRAPPER");
    return spawn(pid, file, actions, attributes, arguments, environment);
}
