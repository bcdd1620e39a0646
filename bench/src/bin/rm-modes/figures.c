/* Measures lock latencies from a C program that uses libdlm. Prints one median per line,
 * in microseconds. */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include <libdlm.h>

static int compare(const void *one, const void *other)
{
	double a = *(const double *)one, b = *(const double *)other;
	return (a > b) - (a < b);
}

static double now(void)
{
	struct timespec time;
	clock_gettime(CLOCK_MONOTONIC, &time);
	return time.tv_sec * 1e6 + time.tv_nsec / 1e3;
}

static dlm_lshandle_t space;

/* Acquires or converts a lock, and returns the elapsed time. */
static double lock(struct dlm_lksb *block, int mode, int flags, const char *name, int len)
{
	double start = now();
	if (dlm_ls_lock_wait(space, mode, block, flags, name, len, 0, NULL, NULL, NULL) || block->sb_status) {
		perror("a lock that is free");
		exit(1);
	}
	return now() - start;
}

int main(int argc, char **argv)
{
	int turns = argc > 1 ? atoi(argv[1]) : 1;
	double *spent[5];
	for (int i = 0; i < 5; i++)
		spent[i] = calloc(turns, sizeof(double));
	space = dlm_create_lockspace("figures", 0600);
	if (!space) {
		perror("the daemon");
		return 1;
	}
	for (int turn = 0; turn < turns; turn++) {
		struct dlm_lksb block = { 0 };
		char name[32];
		int len = snprintf(name, sizeof(name), "new/%d", turn);
		spent[4][turn] = lock(&block, LKM_EXMODE, 0, name, len);
		dlm_ls_unlock_wait(space, block.sb_lkid, 0, &block);
		spent[0][turn] = lock(&block, LKM_EXMODE, 0, name, len);
		dlm_ls_unlock_wait(space, block.sb_lkid, 0, &block);

		len = snprintf(name, sizeof(name), "converts/%d", turn);
		lock(&block, LKM_NLMODE, 0, name, len);
		spent[2][turn] = lock(&block, LKM_EXMODE, LKF_CONVERT, NULL, 0);
		spent[3][turn] = lock(&block, LKM_NLMODE, LKF_CONVERT, NULL, 0);
		spent[1][turn] = lock(&block, LKM_EXMODE, LKF_CONVERT, NULL, 0);
		dlm_ls_unlock_wait(space, block.sb_lkid, 0, &block);
	}
	for (int i = 0; i < 5; i++) {
		qsort(spent[i], turns, sizeof(double), compare);
		printf("%f\n", spent[i][turns / 2]);
	}
	return dlm_release_lockspace("figures", space, 1);
}
