/* Cases for threads, descriptors, arguments and the extensions. The first argument selects a case,
 * and the second is the socket of another host. If a check fails, prints the failure and exits. */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <libdlm.h>

#define CHECK(condition) ((condition) ? (void)0 : (printf("line %d: errno %d\n", __LINE__, errno), exit(1)))
#define FAILS(call, error) CHECK((call) == -1 && errno == (error))

static dlm_lshandle_t space;
static struct dlm_lksb first, second;
static const char *other_socket;
static sem_t completed;
static size_t callback_stack;
static sigset_t callback_mask;

static void on_completion(void *argument)
{
	pthread_attr_t attributes;
	(void)argument;
	pthread_getattr_np(pthread_self(), &attributes);
	pthread_attr_getstacksize(&attributes, &callback_stack);
	pthread_sigmask(SIG_BLOCK, NULL, &callback_mask);
	sem_post(&completed);
}

static int take(dlm_lshandle_t handle, struct dlm_lksb *block, const char *name, uint32_t flags)
{
	CHECK(dlm_ls_lock_wait(handle, LKM_EXMODE, block, flags, name, 1, 0, NULL, NULL, NULL) == 0);
	return block->sb_status;
}

static int request(void (*callback)(void *), void *range)
{
	return dlm_ls_lock(space, LKM_EXMODE, &second, 0, "a", 1, 0, callback, NULL, NULL, range);
}

static dlm_lshandle_t other_host(void)
{
	setenv("RM_DLM_SOCKET", other_socket, 1);
	return dlm_create_lockspace("test", 0600);
}

static int exit_code_of_child(void)
{
	int status;
	CHECK(wait(&status) > 0 && WIFEXITED(status));
	return WEXITSTATUS(status);
}

static void arguments(void)
{
	FAILS(request(on_completion, &first), ENOSYS);
	FAILS(request(NULL, NULL), EINVAL);
	FAILS(dlm_unlock(1, 0, &first, NULL), ENOTCONN);
}

static void *wait_for_lock(void *result)
{
	take(space, &second, "a", 0);
	return result;
}

static void cancel(void)
{
	CHECK(take(space, &first, "a", 0) == 0);
	for (int has_thread = 0; has_thread < 2; has_thread++) {
		pthread_t waiter;
		void *result;
		CHECK(!has_thread || dlm_ls_pthread_init(space) == 0);
		CHECK(pthread_create(&waiter, NULL, wait_for_lock, NULL) == 0 && pthread_cancel(waiter) == 0);
		CHECK(pthread_join(waiter, &result) == 0 && result == PTHREAD_CANCELED);
		CHECK(dlm_ls_unlock_wait(space, second.sb_lkid, 0, &second) == 0 && second.sb_status == EUNLOCK);
	}
}

static void thread(void)
{
	pthread_attr_t attributes;
	size_t usual_stack;
	sigset_t mask;
	int id = 0;
	sigemptyset(&mask);
	sigaddset(&mask, SIGUSR1);
	pthread_sigmask(SIG_SETMASK, &mask, NULL);
	CHECK(lock_resource("a", LKM_EXMODE, 0, &id) == 0);
	CHECK(dlm_lock(LKM_EXMODE, &first, 0, "b", 1, 0, on_completion, NULL, NULL, NULL) == 0);
	sem_wait(&completed);
	pthread_getattr_default_np(&attributes);
	pthread_attr_getstacksize(&attributes, &usual_stack);
	CHECK(callback_stack >= usual_stack);
	CHECK(sigismember(&callback_mask, SIGUSR1) && !sigismember(&callback_mask, SIGUSR2));
}

static void duplicate(void)
{
	struct pollfd notices = { .fd = dup(dlm_ls_get_fd(space)), .events = POLLIN };
	CHECK(request(on_completion, NULL) == 0 && poll(&notices, 1, -1) == 1);
	CHECK(dlm_dispatch(notices.fd) == 0 && second.sb_status == 0);
}

static void exhaustion(void)
{
	CHECK(take(space, &second, "b", 0) == 0);
	while (dlm_open_lockspace("test"))
		;
	CHECK(errno == ENOTCONN && take(space, &first, "a", 0) == 0);
}

static void counters(void)
{
	dlm_lshandle_t other = other_host();
	struct dlm_count count = { UINT64_MAX, 0 }, two = { 2, 0 }, low = { 5, 0 }, huge = { 0, 2 };
	CHECK(dlm_ls_counter(space, "c", 1, DLM_COUNTER_SET, 96, &count) == 0);
	CHECK(dlm_ls_counter(other, "c", 1, DLM_COUNTER_ADD, 96, &two) == 0 && two.low == 1 && two.high == 1);
	CHECK(dlm_ls_counter(space, "c", 1, DLM_COUNTER_AT_LEAST, 96, &low) == 0 && low.low == 1 && low.high == 1);
	FAILS(dlm_ls_counter(space, "c", 1, DLM_COUNTER_SUB, 96, &huge), ERANGE);
	FAILS(dlm_ls_counter(space, "c", 1, DLM_COUNTER_GET, 64, &count), EINVAL);
	FAILS(dlm_ls_counter(space, "c", 1, 99, 96, &count), EINVAL);
	CHECK(dlm_ls_counter(other, "c", 1, DLM_COUNTER_DELETE, 96, &count) == 0);
	CHECK(dlm_ls_counter(space, "c", 1, DLM_COUNTER_GET, 32, &low) == 0 && low.low == 0 && low.high == 0);
}

static void groups(void)
{
	dlm_lshandle_t member = dlm_open_group("test", 7);
	int ids[2];
	CHECK(member && pipe(ids) == 0);
	if (fork() == 0) {
		dlm_lshandle_t own = dlm_open_group("test", 7);
		CHECK(take(own, &first, "a", 0) == 0 && take(own, &second, "b", 0) == 0);
		exit(write(ids[1], &first.sb_lkid, 4) != 4);
	}
	CHECK(exit_code_of_child() == 0 && read(ids[0], &first.sb_lkid, 4) == 4);
	CHECK(dlm_ls_unlock_wait(member, first.sb_lkid, 0, &first) == 0 && take(space, &first, "a", LKF_NOQUEUE) == 0);
	CHECK(take(space, &second, "b", LKF_NOQUEUE) == EAGAIN);
	CHECK(dlm_close_lockspace(member) == 0 && take(space, &second, "b", 0) == 0);
}

/* Two processes take two locks in opposite orders. One opts in by a call, the other by its environment. */
static void deadlock(void)
{
	int ready[2];
	char byte;
	CHECK(pipe(ready) == 0);
	for (int child = 0; child < 2; child++) {
		if (fork() != 0)
			continue;
		if (child)
			dlm_detect_deadlocks(1);
		else
			setenv("RM_DLM_DETECT_DEADLOCKS", "1", 1);
		space = child ? other_host() : dlm_open_lockspace("test");
		CHECK(take(space, &first, child ? "a" : "b", 0) == 0);
		close(ready[1]);
		CHECK(read(ready[0], &byte, 1) == 0);
		exit(take(space, &second, child ? "b" : "a", 0));
	}
	close(ready[1]);
	CHECK(exit_code_of_child() + exit_code_of_child() == EDEADLK);
}

static void self_deadlock(void)
{
	dlm_detect_deadlocks(1);
	CHECK(take(space, &first, "a", 0) == 0 && take(space, &second, "a", 0) == EDEADLK);
}

#define CASE(name) if (strcmp(argv[1], #name) == 0) return name(), 0

int main(int argc, char **argv)
{
	CHECK(argc == 3 && sem_init(&completed, 0, 0) == 0);
	other_socket = argv[2];
	CHECK((space = dlm_create_lockspace("test", 0600)) != NULL);
	CASE(arguments);
	CASE(cancel);
	CASE(thread);
	CASE(duplicate);
	CASE(exhaustion);
	CASE(counters);
	CASE(groups);
	CASE(deadlock);
	CASE(self_deadlock);
	return 2;
}
