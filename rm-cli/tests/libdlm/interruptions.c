/* Cases in which a call ends without a grant. The arguments are a case and the agent's process ID. */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <libdlm.h>

#define CHECK(condition) ((condition) ? (void)0 : (printf("line %d: errno %d\n", __LINE__, errno), exit(1)))
#define UNTIL(condition) while (!(condition)) usleep(1000)

static dlm_lshandle_t space;
static struct dlm_lksb held, blocks[2];
static int completions;
static pid_t agent;

static void on_completion(void *argument)
{
	CHECK(argument == space);
	completions++;
}

static void request(struct dlm_lksb *block, uint64_t *timeout)
{
	CHECK(dlm_ls_lockx(space, LKM_EXMODE, block, LKF_TIMEOUT, "a", 1, 0, on_completion, space, NULL, NULL, timeout) == 0);
}

static int dispatch(void)
{
	struct pollfd notices = { .fd = dlm_ls_get_fd(space), .events = POLLIN };
	CHECK(poll(&notices, 1, -1) == 1);
	return dlm_dispatch(notices.fd);
}

static void *wait_in_vain(void *block)
{
	CHECK(dlm_ls_lock_wait(space, LKM_EXMODE, block, 0, "a", 1, 0, NULL, NULL, NULL) == -1 && errno == ENOTCONN);
	return NULL;
}

static pthread_t start_waiter(struct dlm_lksb *block)
{
	pthread_t waiter;
	CHECK(pthread_create(&waiter, NULL, wait_in_vain, block) == 0);
	return waiter;
}

static void killed(void)
{
	request(&blocks[0], NULL);
	pthread_t waiter = start_waiter(&blocks[1]);
	UNTIL(blocks[1].sb_lkid);
	CHECK(kill(agent, SIGKILL) == 0 && pthread_join(waiter, NULL) == 0);
	UNTIL(dispatch() == -1);
	CHECK(blocks[0].sb_status == ENOTCONN && blocks[1].sb_status == ENOTCONN);
	CHECK(completions == 1 && held.sb_status == 0);
}

static void closed(void)
{
	pthread_t waiter = start_waiter(blocks);
	UNTIL(blocks->sb_lkid);
	CHECK(dlm_close_lockspace(space) == 0 && pthread_join(waiter, NULL) == 0);
	CHECK(blocks->sb_status == ENOTCONN);
}

static void zero(void)
{
	request(blocks, &(uint64_t){ 0 });
	CHECK(dispatch() == 0 && blocks->sb_status == ETIMEDOUT);
}

static void stopped(void)
{
	CHECK(kill(agent, SIGSTOP) == 0);
	/* The second call waits behind the unanswered first call. */
	for (int index = 0; index < 2; index++) {
		pthread_t waiter = start_waiter(&blocks[index]);
		void *result;
		CHECK(pthread_cancel(waiter) == 0 && pthread_join(waiter, &result) == 0 && result == PTHREAD_CANCELED);
	}
	CHECK(kill(agent, SIGCONT) == 0 && dlm_ls_unlock_wait(space, held.sb_lkid, 0, &held) == 0);
	while (blocks->sb_status == EINPROG)
		CHECK(dispatch() == 0);
	CHECK(blocks->sb_status == 0 && dlm_ls_unlock_wait(space, blocks->sb_lkid, 0, blocks) == 0);
}

#define CASE(name) if (strcmp(argv[1], #name) == 0) return name(), 0

int main(int argc, char **argv)
{
	CHECK(argc == 3 && (agent = atoi(argv[2])) > 0 && (space = dlm_create_lockspace("test", 0600)));
	request(&held, NULL);
	CHECK(dispatch() == 0 && held.sb_status == 0);
	completions = 0;
	CASE(killed);
	CASE(closed);
	CASE(zero);
	CASE(stopped);
	return 2;
}
