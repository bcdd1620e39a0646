/* Calls every libdlm function. If a check fails, prints the failure and exits.
 *
 * Compile with -DLT for libdlm_lt. The arguments select a scenario and its parameters. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <libdlm.h>

#define CHECK(condition)                                                                      \
	do {                                                                                  \
		if (!(condition)) {                                                           \
			printf("line %d: %s (errno %d)\n", __LINE__, #condition, errno);      \
			exit(1);                                                              \
		}                                                                             \
	} while (0)

#define NAME "disk"

static dlm_lshandle_t space;
static int outcomes, blockings;

/* An unaligned status block, like those of lvmlockd. */
struct packed {
	char before;
	struct dlm_lksb block;
} __attribute__((packed));

static void on_outcome(void *argument)
{
	struct dlm_lksb *block = argument;
	CHECK(block->sb_status != EINPROG);
	outcomes++;
}

static void on_blocking(void *argument)
{
	struct dlm_lksb *block = argument;
	CHECK(block->sb_lkid != 0);
	blockings++;
}

/* A completion callback that makes blocking calls back into the library. */
static void on_outcome_lock(void *argument)
{
	struct dlm_lksb inner = { 0 };
	on_outcome(argument);
	CHECK(dlm_ls_lock_wait(space, LKM_EXMODE, &inner, 0, "inner", 5, 0, NULL, NULL, NULL) == 0);
	CHECK(inner.sb_status == 0);
	CHECK(dlm_ls_unlock_wait(space, inner.sb_lkid, 0, &inner) == 0);
	CHECK(inner.sb_status == EUNLOCK);
}

static void dispatch_until(int fd, int *counter, int wanted)
{
	struct pollfd readable = { .fd = fd, .events = POLLIN };
	while (*counter < wanted) {
		CHECK(poll(&readable, 1, 60000) == 1);
		CHECK(dlm_dispatch(fd) == 0);
	}
}

/* Checks that a blocking lock call failed with `why`, in either library variant. */
static int failed(int result, struct dlm_lksb *block, int why)
{
#ifdef LT
	return result == -1 && errno == why && block->sb_status == why;
#else
	return result == 0 && block->sb_status == why;
#endif
}

static void waiting_calls(void)
{
	struct packed one = { 0 }, other = { 0 };
	struct dlm_lksb *held = (void *)((char *)&one + offsetof(struct packed, block));
	struct dlm_lksb *asked = (void *)((char *)&other + offsetof(struct packed, block));
	char value[DLM_LVB_LEN] = "written", seen[DLM_LVB_LEN] = "";
	char name[DLM_RESNAME_MAXLEN + 1];

	one.block.sb_lvbptr = value;
	other.block.sb_lvbptr = seen;
	CHECK(dlm_ls_lock_wait(space, LKM_EXMODE, held, 0, NAME, 4, 0, NULL, NULL, NULL) == 0);
	CHECK(one.block.sb_status == 0 && one.block.sb_lkid != 0);
	CHECK(failed(dlm_ls_lock_wait(space, LKM_PRMODE, asked, LKF_NOQUEUE, NAME, 4, 0, NULL, NULL, NULL), asked, EAGAIN));
	CHECK(dlm_ls_lock_wait(space, LKM_CRMODE, held, LKF_CONVERT | LKF_VALBLK, NULL, 0, 0, NULL, NULL, NULL) == 0);
	CHECK(dlm_ls_lock_wait(space, LKM_PRMODE, asked, LKF_VALBLK, NAME, 4, 0, NULL, NULL, NULL) == 0);
	CHECK(strcmp(seen, "written") == 0 && other.block.sb_flags == 0);

	/* A conversion is blocked by another lock of the same process. */
	CHECK(dlm_ls_lock_wait(space, LKM_PRMODE, held, LKF_CONVERT, NULL, 0, 0, NULL, NULL, NULL) == 0);
	CHECK(failed(dlm_ls_lock_wait(space, LKM_EXMODE, held, LKF_CONVERT | LKF_NOQUEUE, NULL, 0, 0, NULL, NULL, NULL), held, EAGAIN));
	CHECK(dlm_ls_unlock_wait(space, other.block.sb_lkid, LKF_CANCEL, asked) == 0);
	CHECK(dlm_ls_unlock_wait(space, other.block.sb_lkid, 0, asked) == 0 && other.block.sb_status == EUNLOCK);
	CHECK(dlm_ls_unlock_wait(space, other.block.sb_lkid, 0, asked) == -1 && errno == ENOENT);
	CHECK(dlm_ls_lock_wait(space, LKM_EXMODE, asked, LKF_CONVERT, NULL, 0, 0, NULL, NULL, NULL) == -1 && errno == ENOENT);
	CHECK(dlm_ls_unlock_wait(space, one.block.sb_lkid, 0, held) == 0);

	/* Invalid arguments, and names at the length limits. */
	one.block.sb_lvbptr = NULL;
	CHECK(dlm_ls_lock_wait(space, LKM_PRMODE, held, LKF_VALBLK, NAME, 4, 0, NULL, NULL, NULL) == -1 && errno == EINVAL);
	CHECK(dlm_ls_lock_wait(space, 6, held, 0, NAME, 4, 0, NULL, NULL, NULL) == -1 && errno == EINVAL);
	memset(name, 'x', sizeof(name));
	CHECK(dlm_ls_lock_wait(space, LKM_PRMODE, held, 0, name, 65, 0, NULL, NULL, NULL) == -1 && errno == EINVAL);
	for (int len = 0; len <= 64; len += 64) {
		CHECK(dlm_ls_lock_wait(space, LKM_PRMODE, held, 0, name, len, 0, NULL, NULL, NULL) == 0);
		CHECK(dlm_ls_unlock_wait(space, one.block.sb_lkid, 0, held) == 0);
	}
}

static void calls_with_routines(void)
{
	struct dlm_lksb held = { 0 }, asked = { 0 };
	uint64_t hundredths = 5;
	int fd = dlm_ls_get_fd(space);

	outcomes = blockings = 0;
	CHECK(dlm_ls_lock(space, LKM_EXMODE, &held, 0, NAME, 4, 0, on_outcome_lock, &held, on_blocking, NULL) == 0);
	dispatch_until(fd, &outcomes, 1);
	CHECK(held.sb_status == 0);
	CHECK(dlm_ls_lockx(space, LKM_PRMODE, &asked, LKF_TIMEOUT, NAME, 4, 0, on_outcome, &asked, NULL, NULL, &hundredths) == 0);
	dispatch_until(fd, &outcomes, 2);
	CHECK(asked.sb_status == ETIMEDOUT && blockings == 1);

	CHECK(dlm_ls_lock(space, LKM_PRMODE, &asked, 0, NAME, 4, 0, on_outcome, &asked, NULL, NULL) == 0);
	CHECK(dlm_ls_lock(space, LKM_EXMODE, &asked, LKF_CONVERT, NULL, 0, 0, on_outcome, &asked, NULL, NULL) == -1);
	CHECK(errno == EBUSY && asked.sb_status == EINPROG);
	CHECK(dlm_ls_deadlock_cancel(space, asked.sb_lkid, 0) == 0);
	dispatch_until(fd, &outcomes, 3);
	CHECK(asked.sb_status == EDEADLK);
	CHECK(dlm_ls_lock(space, LKM_PRMODE, &asked, 0, NAME, 4, 0, on_outcome, &asked, NULL, NULL) == 0);
	CHECK(dlm_ls_unlock(space, asked.sb_lkid, LKF_CANCEL, &asked, &asked) == 0);
	dispatch_until(fd, &outcomes, 4);
	CHECK(asked.sb_status == ECANCEL);

	CHECK(dlm_ls_unlock(space, held.sb_lkid, 0, &held, &held) == 0);
	dispatch_until(fd, &outcomes, 5);
	CHECK(held.sb_status == EUNLOCK);
}

static void orphans(void)
{
	struct dlm_lksb block = { 0 };
	dlm_lshandle_t other = dlm_open_lockspace("test");
	CHECK(other);
	CHECK(dlm_ls_lock_wait(other, LKM_EXMODE, &block, LKF_PERSISTENT, "kept", 4, 0, NULL, NULL, NULL) == 0);
	CHECK(dlm_close_lockspace(other) == 0);
	CHECK(dlm_close_lockspace(other) == -1 && errno == ENOTCONN);
	/* lvmlockd passes 1 for callbacks that it does not have. Retry, because the daemon may
	 * not have noticed yet that the other handle is closed. */
	while (dlm_ls_lockx(space, LKM_EXMODE, &block, LKF_PERSISTENT | LKF_ORPHAN, "kept", 4, 0, (void *)1, (void *)1, (void *)1, NULL, NULL)) {
		CHECK(errno == ENOENT);
		usleep(1000);
	}
	CHECK(dlm_ls_lockx(space, LKM_EXMODE, &block, LKF_ORPHAN, "kept", 4, 0, (void *)1, (void *)1, (void *)1, NULL, NULL) == -1 && errno == ENOENT);
	CHECK(dlm_ls_unlock_wait(space, block.sb_lkid, 0, &block) == -1 || block.sb_status == EUNLOCK);
	CHECK(dlm_ls_purge(space, 0, 0) == 0);
}

#ifndef LT
static void *wait_for_lock(void *block)
{
	CHECK(dlm_ls_lock_wait(space, LKM_EXMODE, block, 0, NAME, 4, 0, NULL, NULL, NULL) == 0);
	return NULL;
}

/* Cancels a request that a thread is waiting for, just as it is granted. */
static void cancelled_as_it_is_granted(void)
{
	for (int i = 0; i < 100; i++) {
		pthread_t waiter;
		struct dlm_lksb held = { 0 }, asked = { 0 };
		volatile uint32_t *number = &asked.sb_lkid;
		CHECK(dlm_ls_lock_wait(space, LKM_EXMODE, &held, 0, NAME, 4, 0, NULL, NULL, NULL) == 0);
		CHECK(pthread_create(&waiter, NULL, wait_for_lock, &asked) == 0);
		while (!*number)
			usleep(10);
		CHECK(dlm_ls_unlock_wait(space, held.sb_lkid, 0, &held) == 0);
		CHECK(dlm_ls_unlock(space, *number, LKF_CANCEL, &asked, NULL) == 0 || errno == ENOENT);
		CHECK(pthread_join(waiter, NULL) == 0);
		CHECK(asked.sb_status == 0 || asked.sb_status == ECANCEL);
		if (asked.sb_status == 0)
			CHECK(dlm_ls_unlock_wait(space, *number, 0, &asked) == 0);
	}
}

/* lock_resource uses a temporary status block. After it returns, the library must not
 * write to that memory. */
static void unlock_without_a_block(int number)
{
	volatile char other[16384];
	static struct dlm_lksb next;
	for (size_t i = 0; i < sizeof(other); i++)
		other[i] = 'o';
	CHECK(dlm_unlock(number, 0, NULL, NULL) == 0);
	for (int i = 0; i < 2; i++) {
		CHECK(dlm_lock_wait(LKM_EXMODE, &next, 0, "resource", 8, 0, NULL, NULL, NULL) == 0);
		CHECK(dlm_unlock_wait(next.sb_lkid, 0, &next) == 0);
	}
	for (size_t i = 0; i < sizeof(other); i++)
		CHECK(other[i] == 'o');
}
#endif

static void default_lockspace(void)
{
	struct dlm_lksb block = { 0 };
	CHECK(dlm_get_fd() >= 0);
	outcomes = 0;
	CHECK(dlm_lock(LKM_EXMODE, &block, 0, NAME, 4, 0, on_outcome, &block, NULL, NULL) == 0);
	dispatch_until(dlm_get_fd(), &outcomes, 1);
	CHECK(dlm_unlock(block.sb_lkid, 0, &block, &block) == 0);
	dispatch_until(dlm_get_fd(), &outcomes, 2);
	CHECK(dlm_lock_wait(LKM_EXMODE, &block, 0, NAME, 4, 0, NULL, NULL, NULL) == 0);
	CHECK(dlm_unlock_wait(block.sb_lkid, 0, &block) == 0);
	/* Even without a status block, the call waits until the completion is delivered. */
	CHECK(dlm_lock(LKM_EXMODE, &block, 0, NAME, 4, 0, on_outcome, &block, NULL, NULL) == 0);
	dispatch_until(dlm_get_fd(), &outcomes, 3);
	CHECK(dlm_unlock_wait(block.sb_lkid, 0, NULL) == 0 && outcomes == 4);
#ifndef LT
	int number = 0;
	CHECK(dlm_pthread_init() == 0);
	CHECK(dlm_pthread_init() == -1 && errno == EEXIST);
	CHECK(lock_resource("resource", LKM_EXMODE, 0, &number) == 0 && number != 0);
	CHECK(lock_resource("resource", LKM_PRMODE, LKF_CONVERT, &number) == 0);
	int other = 0;
	CHECK(lock_resource("resource", LKM_EXMODE, LKF_NOQUEUE, &other) == -1 && errno == EAGAIN);
	CHECK(unlock_resource(number) == 0);
	number = 0;
	CHECK(lock_resource("resource", LKM_EXMODE, 0, &number) == 0);
	unlock_without_a_block(number);
	CHECK(dlm_pthread_cleanup() == 0);
#endif
}

static void every_function(void)
{
	uint32_t version[3];
	CHECK(dlm_kernel_version(&version[0], &version[1], &version[2]) == 0 && version[0] == 6);
	dlm_library_version(&version[0], &version[1], &version[2]);
	CHECK(version[0] == 6);
	CHECK(!dlm_open_lockspace("test") && errno == ENOENT);
	space = dlm_new_lockspace("test", 0600, DLM_LSFL_NEWEXCL);
	CHECK(space);
	CHECK(!dlm_new_lockspace("test", 0600, DLM_LSFL_NEWEXCL) && errno == EEXIST);

	waiting_calls();
	/* Programs with an event loop make the descriptor non-blocking. */
	CHECK(fcntl(dlm_ls_get_fd(space), F_SETFL, O_NONBLOCK) == 0);
	waiting_calls();
	calls_with_routines();
	orphans();
	default_lockspace();
#ifndef LT
	cancelled_as_it_is_granted();
	CHECK(dlm_ls_pthread_init(space) == 0);
	waiting_calls();
	cancelled_as_it_is_granted();
#endif
	dlm_lshandle_t again = dlm_create_lockspace("test", 0600);
	CHECK(again);
	CHECK(dlm_release_lockspace("test", again, 0) == 0);
	CHECK(dlm_release_lockspace("test", space, 0) == 0);
	CHECK(!dlm_open_lockspace("test") && errno == ENOENT);
	CHECK(dlm_release_lockspace("test", NULL, 1) == -1 && errno == ENOENT);
}

/* Acquires a lock, prints "held", and waits until the lock is lost. The lock named "kept"
 * persists after the program exits. */
static void hold(const char *name)
{
	struct dlm_lksb block = { 0 };
	int flags = strcmp(name, "kept") ? 0 : LKF_PERSISTENT;
	space = dlm_new_lockspace("test", 0600, 0);
	CHECK(space);
	CHECK(dlm_ls_lock_wait(space, LKM_EXMODE, &block, flags, name, strlen(name), 0, NULL, NULL, NULL) == 0);
	puts("held");
	fflush(stdout);
	/* The descriptor reaches end of file when the daemon exits. */
	struct pollfd notices = { .fd = dlm_ls_get_fd(space), .events = POLLIN };
	CHECK(poll(&notices, 1, -1) == 1);
	CHECK(dlm_dispatch(notices.fd) == -1 && errno == ENOTCONN);
	CHECK(dlm_ls_unlock_wait(space, block.sb_lkid, 0, &block) == -1 && errno == ENOTCONN);
	CHECK(dlm_close_lockspace(space) == 0);
	puts("lost");
}

/* Stays in a lockspace without holding a lock until the daemon exits. */
static void idle(void)
{
	space = dlm_new_lockspace("test", 0600, 0);
	CHECK(space);
	puts("idle");
	fflush(stdout);
	struct pollfd notices = { .fd = dlm_ls_get_fd(space), .events = POLLIN };
	CHECK(poll(&notices, 1, -1) == 1);
	CHECK(dlm_dispatch(notices.fd) == -1 && errno == ENOTCONN);
	puts("lost");
}

/* Acquires `count` locks and returns without releasing them. */
static void many(int count)
{
	struct dlm_lksb *blocks = calloc(count, sizeof(*blocks));
	space = dlm_new_lockspace("test", 0600, 0);
	CHECK(space && blocks);
	outcomes = 0;
	for (int i = 0; i < count; i++)
		CHECK(dlm_ls_lock(space, LKM_EXMODE, &blocks[i], 0, &i, sizeof(i), 0, on_outcome, &blocks[i], NULL, NULL) == 0);
	dispatch_until(dlm_ls_get_fd(space), &outcomes, count);
	for (int i = 0; i < count; i++)
		CHECK(blocks[i].sb_status == 0);
	free(blocks);
}

int main(int argc, char **argv)
{
	if (argc > 2 && strcmp(argv[1], "hold") == 0)
		hold(argv[2]);
	else if (argc > 1 && strcmp(argv[1], "idle") == 0)
		idle();
	else if (argc > 2 && strcmp(argv[1], "many") == 0)
		many(atoi(argv[2]));
	else
		every_function();
	return 0;
}
