/* Makes the races between librdkafka's threads likely: those of its brokers sleep before one lock in twelve.
 *
 *     cc -O2 -shared -fPIC tests/clients/jitter.c -o target/jitter.so
 *     LD_PRELOAD=$PWD/target/jitter.so tests/clients/restarts.py ...
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

enum { ONE_IN = 12, SLEEP_MICROSECONDS = 1500, LOCKS_BETWEEN_LOOKS = 16 };

static __thread unsigned locks, seed;
static __thread bool is_brokers;

/* A thread gets its name after its first locks, so it is looked at again. */
static void look_at_name(void) {
    char name[16] = {0};
    prctl(PR_GET_NAME, name);
    is_brokers = strncmp(name, "rdk:broker", strlen("rdk:broker")) == 0;
    seed = gettid();
}

int pthread_mutex_lock(pthread_mutex_t *mutex) {
    static __thread int (*lock)(pthread_mutex_t *);
    if (!lock)
        lock = dlsym(RTLD_NEXT, "pthread_mutex_lock");
    if (!is_brokers && locks++ % LOCKS_BETWEEN_LOOKS == 0)
        look_at_name();
    if (is_brokers && rand_r(&seed) % ONE_IN == 0)
        usleep(SLEEP_MICROSECONDS);
    return lock(mutex);
}
