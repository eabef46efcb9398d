/* A library for LD_PRELOAD that leaves a pause out of the server's clock, as a paused virtual machine does. When the
   process next reads the clock and finds the file $PAUSES/PID, it removes the file, and goes on from its last reading. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static long long last_ns, paused_ns;

static int read_clock(clockid_t clock, struct timespec *time) {
    if (clock != CLOCK_BOOTTIME) return syscall(SYS_clock_gettime, clock, time);
    char file[4096];
    snprintf(file, sizeof file, "%s/%d", getenv("PAUSES"), getpid());
    pthread_mutex_lock(&lock);
    syscall(SYS_clock_gettime, clock, time);
    if (unlink(file) == 0) {
        syscall(SYS_clock_gettime, clock, time);
        paused_ns = time->tv_sec * 1000000000LL + time->tv_nsec - last_ns;
    }
    last_ns = time->tv_sec * 1000000000LL + time->tv_nsec - paused_ns;
    *time = (struct timespec){last_ns / 1000000000, last_ns % 1000000000};
    pthread_mutex_unlock(&lock);
    return 0;
}

/* The server calls the vDSO without libc. So the vDSO's function gets a jump to `read_clock`. */
__attribute__((constructor)) static void replace_clock(void) {
#ifdef __aarch64__
    const char *name = "__kernel_clock_gettime", jump[8] = "\x50\x00\x00\x58\x00\x02\x1f\xd6"; /* ldr x16, .+8; br x16 */
#else
    const char *name = "__vdso_clock_gettime", jump[6] = "\xff\x25\x00\x00\x00\x00"; /* jmp *0(%rip) */
#endif
    off_t function = (off_t)dlsym(dlopen("linux-vdso.so.1", RTLD_LAZY | RTLD_NOLOAD), name);
    void *target = read_clock;
    int memory = open("/proc/self/mem", O_WRONLY);
    if (pwrite(memory, jump, sizeof jump, function) < 0) abort();
    if (pwrite(memory, &target, sizeof target, function + sizeof jump) < 0) abort();
    close(memory);
}
