// A preloaded library that gives a process its own wall clock and its own host names.
//
// The first byte of the file WALL_CLOCK_FILE is the offset of the wall clock, in hours. All other
// clocks are unchanged. The name "ADDRESS.chaos.test" resolves to ADDRESS without a name server.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const char DOMAIN[] = ".chaos.test";

static const volatile signed char *hours;
static __typeof__(clock_gettime) *real_clock_gettime;

__attribute__((constructor)) static void start(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("WALL_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY) : -1;
    void *mapped = mmap(NULL, 1, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    hours = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    // Another library's constructor may run first.
    if (!hours) start();
    int result = real_clock_gettime(clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += *hours * 3600;
    }
    return result;
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    const char *domain = name ? strstr(name, DOMAIN) : NULL;
    if (!domain) return real(name, service, hints, found);
    char *address = strndup(name, domain - name);
    if (!address) return EAI_MEMORY;
    int result = real(address, service, hints, found);
    free(address);
    return result;
}
