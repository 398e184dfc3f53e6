// Preloaded into a program, it sets its date and its uptime ahead. The file that CLOCK_LEADS_FILE names has both, in seconds, and may change.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

static const volatile struct { int64_t date, uptime; } *leads;
static int (*read_clock)(clockid_t, struct timespec *);
static long (*call_kernel)(long, ...);

// Mapped, so that reading a clock costs no system call.
__attribute__((constructor)) static void map_leads(void) {
    read_clock = dlsym(RTLD_NEXT, "clock_gettime");
    call_kernel = dlsym(RTLD_NEXT, "syscall");
    leads = mmap(NULL, sizeof *leads, PROT_READ, MAP_SHARED, open(getenv("CLOCK_LEADS_FILE"), O_RDONLY | O_CLOEXEC), 0);
    if (leads == MAP_FAILED) abort();
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!leads) map_leads();
    if (read_clock(clock, time) != 0) return -1;
    if (clock == CLOCK_REALTIME) time->tv_sec += leads->date + leads->uptime;
    if (clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME) time->tv_sec += leads->uptime;
    return 0;
}

// Rust's threads wait until an absolute uptime, which the kernel compares with its own clock.
long syscall(long number, long first, long operation, long third, const struct timespec *deadline, long fifth, long sixth) {
    if (!leads) map_leads();
    struct timespec real;
    if (number == SYS_futex && ((int)operation & ~FUTEX_PRIVATE_FLAG) == FUTEX_WAIT_BITSET && deadline) {
        real = (struct timespec){deadline->tv_sec - leads->uptime, deadline->tv_nsec};
        deadline = &real;
    }
    return call_kernel(number, first, operation, third, deadline, fifth, sixth);
}
