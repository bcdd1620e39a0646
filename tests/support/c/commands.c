/* A libdlm program that a test controls. It reads one command per line and prints one
 * line in response.
 *
 * Compile with -DLT for libdlm_lt. A failed call prints "error" and errno. */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <libdlm.h>

#define IS(text, word) (strcmp(text, word) == 0)

static dlm_lshandle_t space;
static struct dlm_lksb blocks[8];
static int completions;
static int notice_fd;

static void on_completion(void *argument)
{
	(void)argument;
	completions++;
}

static void on_sigterm(int number)
{
	(void)number;
	if (write(STDOUT_FILENO, "SIGTERM\n", 8) != 8)
		_exit(1);
}

static void print_result(int result)
{
	if (result)
		printf("error %d\n", errno);
	else
		puts("ok");
}

/* Prints the status block. libdlm_lt also reports a final status as a failure of the call. */
static void print_status(int result, struct dlm_lksb *block)
{
	int status = block->sb_status;
	if (status == EAGAIN)
		puts("busy");
	else if (status == ETIMEDOUT)
		puts("timed out");
	else if (result)
		print_result(result);
	else if (status == EINPROG)
		puts("pending");
	else if (status == EUNLOCK)
		puts("unlocked");
	else if (status == 0)
		puts("granted");
	else
		printf("status %d\n", status);
}

static int lock(const char *function, struct dlm_lksb *block, int mode, uint32_t flags, const char *name)
{
	uint64_t hundredths = 10;
	size_t len = strlen(name);
	if (IS(function, "dlm_lock"))
		return dlm_lock(mode, block, flags, name, len, 0, on_completion, NULL, NULL, NULL);
	if (IS(function, "dlm_ls_lock"))
		return dlm_ls_lock(space, mode, block, flags, name, len, 0, on_completion, NULL, NULL, NULL);
	return dlm_ls_lockx(space, mode, block, flags, name, len, 0, on_completion, NULL, NULL, NULL, &hundredths);
}

/* Runs in a forked child, and returns its exit status. */
static int in_child(const char *action)
{
	struct dlm_lksb block = { 0 };
	alarm(30);
	if (IS(action, "close"))
		return dlm_close_lockspace(space) != 0;
	if (IS(action, "release"))
		return dlm_release_lockspace("default", space, 0) != -1 || errno != EBUSY;
	if (IS(action, "force"))
		return dlm_release_lockspace("default", space, 1) != 0;
#ifndef LT
	if (IS(action, "cleanup"))
		return dlm_pthread_cleanup() != 0;
#endif
	if (IS(action, "get-fd"))
		return dlm_ls_get_fd(space) < 0;
	if (IS(action, "open")) {
		space = dlm_open_lockspace("default");
		return !space || lock("dlm_ls_lock", &block, LKM_EXMODE, LKF_WAIT, "child") || block.sb_status;
	}
	return !IS(action, "exit");
}

static void fork_and_wait(const char *action)
{
	int status = 0;
	pid_t child = fork();
	if (child == 0)
		exit(in_child(action));
	if (waitpid(child, &status, 0) == child && status == 0)
		puts("ok");
	else
		printf("child status %d\n", status);
}

/* Forks a child that makes no calls and keeps the handle open until stdin is closed. */
static void fork_idle(void)
{
	struct pollfd hangup = { .fd = STDIN_FILENO };
	pid_t child = fork();
	if (child == 0)
		_exit(poll(&hangup, 1, -1) != 1);
	print_result(child < 0);
}

/* Continues in a child, after the parent has closed its handle and exited. */
static void daemonize(void)
{
	int parent_exit[2];
	char byte;
	if (pipe(parent_exit))
		exit(1);
	if (fork() != 0)
		exit(dlm_close_lockspace(space) != 0);
	close(parent_exit[1]);
	print_result(read(parent_exit[0], &byte, 1) != 0);
}

static void run(const char *line)
{
	char command[32] = "", word[32] = "";
	unsigned index = 0, flags = 0;
	int mode = 0;
	struct rlimit no_files = { 0, 0 };

	sscanf(line, "%31s %u %x %d %31s", command, &index, &flags, &mode, word);
	struct dlm_lksb *block = &blocks[index % 8];
	if (IS(command, "join")) {
		space = dlm_new_lockspace("default", 0600, flags);
		print_result(!space);
	} else if (IS(command, "leave")) {
		print_result(dlm_release_lockspace("default", space, 0));
	} else if (IS(command, "dlm_lock") || IS(command, "dlm_ls_lock") || IS(command, "dlm_ls_lockx")) {
		print_status(lock(command, block, mode, flags, word), block);
	} else if (IS(command, "dlm_unlock")) {
		print_status(dlm_unlock(block->sb_lkid, flags, block, NULL), block);
	} else if (IS(command, "dlm_ls_unlock")) {
		print_status(dlm_ls_unlock(space, block->sb_lkid, flags, block, NULL), block);
	} else if (IS(command, "deadlock")) {
		print_result(dlm_ls_deadlock_cancel(space, block->sb_lkid, flags));
	} else if (IS(command, "outcome")) {
		struct pollfd notices = { .fd = dlm_ls_get_fd(space), .events = POLLIN };
		while (block->sb_status == EINPROG && poll(&notices, 1, 20000) == 1 && dlm_dispatch(notices.fd) == 0)
			;
		print_status(0, block);
	} else if (IS(command, "dlm_ls_get_fd")) {
		notice_fd = dlm_ls_get_fd(space);
		print_result(notice_fd < 0);
	} else if (IS(command, "dlm_get_fd")) {
		print_result(dlm_get_fd() < 0);
	} else if (IS(command, "dlm_dispatch")) {
		print_result(dlm_dispatch(notice_fd));
	} else if (IS(command, "dlm_ls_purge")) {
		print_result(dlm_ls_purge(space, 0, 1));
	} else if (IS(command, "completions")) {
		printf("%d\n", completions);
#ifndef LT
	} else if (IS(command, "dlm_pthread_init")) {
		print_result(dlm_pthread_init());
	} else if (IS(command, "threads")) {
		print_result(dlm_ls_pthread_init(space) || dlm_pthread_init());
#endif
	} else if (strncmp(command, "child-", 6) == 0) {
		fork_and_wait(command + 6);
	} else if (IS(command, "fork-idle")) {
		fork_idle();
	} else if (IS(command, "daemonize")) {
		daemonize();
	} else if (IS(command, "ignore-sigterm")) {
		print_result(signal(SIGTERM, SIG_IGN) == SIG_ERR);
	} else if (IS(command, "report-sigterm")) {
		print_result(signal(SIGTERM, on_sigterm) == SIG_ERR);
	} else if (IS(command, "change-user")) {
		print_result(setuid(65534));
	} else if (IS(command, "no-more-files")) {
		print_result(setrlimit(RLIMIT_NOFILE, &no_files));
	} else {
		puts("unknown command");
	}
}

int main(void)
{
	char line[128];
	setvbuf(stdin, NULL, _IONBF, 0);
	setvbuf(stdout, NULL, _IOLBF, 0);
	while (fgets(line, sizeof(line), stdin))
		run(line);
	return 0;
}
