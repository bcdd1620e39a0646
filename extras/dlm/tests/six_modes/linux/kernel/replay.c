/* The init process of a virtual machine. It runs the scripts in /scripts against the kernel's lock
 * manager, prints the first unpredicted step of each script, and prints a checksum of all results.
 *
 * It writes to the device directly, because the original libdlm passes no value to an unlock. */
#include <errno.h>
#include <fcntl.h>
#include <linux/dlm_device.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/reboot.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <arpa/inet.h>
#include <unistd.h>

#define PROCESSES 6
#define CLUSTER "/config/dlm/cluster"

static struct {
	int fd, lock, value;
} processes[PROCESSES];

static void put(const char *path, const void *bytes, size_t len)
{
	int fd = open(path, O_WRONLY);
	if (write(fd, bytes, len) < 0)
		perror(path);
	close(fd);
}

static int submit(int fd, int command, struct dlm_write_request *request, size_t name_len)
{
	request->version[0] = DLM_DEVICE_VERSION_MAJOR;
	request->is64bit = 1;
	request->cmd = command;
	return write(fd, request, sizeof(*request) + name_len);
}

/* Does the work of dlm_controld for a cluster of one node. */
static void create_lockspace(void)
{
	struct sockaddr_storage address = { .ss_family = AF_INET };
	struct dlm_write_request request[2] = { 0 };
	syscall(SYS_finit_module, open("/configfs.ko", O_RDONLY), "", 0);
	syscall(SYS_finit_module, open("/dlm.ko", O_RDONLY), "", 0);
	mount("", "/dev", "devtmpfs", 0, NULL);
	mount("", "/sys", "sysfs", 0, NULL);
	mount("", "/config", "configfs", 0, NULL);
	open("/dev/dlm-monitor", O_RDONLY);
	mkdir(CLUSTER, 0700);
	put(CLUSTER "/cluster_name", "c", 1);
	mkdir(CLUSTER "/comms/1", 0700);
	put(CLUSTER "/comms/1/nodeid", "1", 1);
	put(CLUSTER "/comms/1/addr", &address, sizeof(address));
	put(CLUSTER "/comms/1/local", "1", 1);
	mkdir(CLUSTER "/spaces/t", 0700);
	mkdir(CLUSTER "/spaces/t/nodes/1", 0700);
	put(CLUSTER "/spaces/t/nodes/1/nodeid", "1", 1);
	if (fork() == 0) {
		while (access("/sys/kernel/dlm/t/event_done", F_OK))
			usleep(10000);
		put("/sys/kernel/dlm/t/id", "1", 1);
		put("/sys/kernel/dlm/t/control", "1", 1);
		put("/sys/kernel/dlm/t/event_done", "0", 1);
		exit(0);
	}
	request->i.lspace.name[0] = 't';
	if (submit(open("/dev/dlm-control", O_RDWR), DLM_USER_CREATE_LOCKSPACE, request, 1) < 0)
		perror("cannot create the lockspace");
}

static void reopen(int process)
{
	if (processes[process].fd)
		close(processes[process].fd);
	processes[process].lock = 0;
	processes[process].fd = open("/dev/dlm_t", O_RDWR | O_NONBLOCK);
}

static int call(int script, int process, const char *action, int mode, unsigned flags, int value)
{
	struct dlm_write_request request[2] = { 0 };
	struct dlm_lock_params *lock = &request->i.lock;
	int fd = processes[process].fd;
	if (!strcmp(action, "Exit"))
		return reopen(process), 0;
	if (!strcmp(action, "Purge"))
		return submit(fd, DLM_USER_PURGE, request, 0);
	lock->mode = mode;
	lock->flags = flags;
	lock->lkid = processes[process].lock;
	lock->lvb[0] = value;
	lock->lksb = lock->castaddr = (void *)1;
	lock->bastaddr = (void *)2;
	if (strcmp(action, "Lock"))
		return submit(fd, strcmp(action, "Unlock") ? DLM_USER_DEADLOCK : DLM_USER_UNLOCK, request, 0);
	lock->namelen = sprintf(lock->name, "%d", script);
	int result = submit(fd, DLM_USER_LOCK, request, lock->namelen);
	if (result > 0)
		processes[process].lock = result;
	if (result >= 0)
		processes[process].value = flags & DLM_LKF_VALBLK ? value : -1;
	return result;
}

static char *print_callbacks(char *out, int process)
{
	struct dlm_lock_result result[2];
	while (read(processes[process].fd, result, sizeof(result)) > 0) {
		int status = -result->lksb.sb_status, value = status ? -1 : processes[process].value;
		const char *name = !status ? "Granted" : status == DLM_EUNLOCK ? "Unlocked" :
				   status == DLM_ECANCEL ? "Cancelled" : status == EAGAIN ? "Busy" :
				   status == EDEADLK ? "Deadlock" : "Other";
		if (value >= 0 && result->lvb_offset)
			value = ((unsigned char *)result)[result->lvb_offset];
		if (result->user_astaddr == (void *)2)
			out += sprintf(out, " %d:Blocking", process);
		else
			out += sprintf(out, " %d:%s,%d,%d", process, name, result->lksb.sb_flags, value);
	}
	return out;
}

int main(void)
{
	char predicted[512], found[512], action[16];
	int script = 0, last_wrong = -1, wrong = 0, steps = 0, process, mode, value;
	unsigned flags;
	uint64_t sum = 0;
	FILE *scripts = fopen("/scripts", "r");
	create_lockspace();
	while (fgets(predicted, sizeof(predicted), scripts)) {
		strcpy(found, predicted);
		if (sscanf(predicted, "%d %15s %d %x %d", &process, action, &mode, &flags, &value) == 5) {
			char *out = strchr(found, '=') + 1;
			if (call(script, process, action, mode, flags, value) < 0)
				out += sprintf(out, " %d:errno%d", process, errno);
			for (process = 0; process < PROCESSES; process++)
				out = print_callbacks(out, process);
			strcpy(out, "\n");
			steps++;
		} else {
			sscanf(predicted, "script %d", &script);
			for (process = 0; process < PROCESSES; process++) {
				if (processes[process].lock)
					call(script, process, "Unlock", 0, 0, 0);
			}
			for (process = 0; process < PROCESSES; process++)
				reopen(process);
			call(script, 0, "Purge", 0, 0, 0);
		}
		if (strcmp(found, predicted) && last_wrong != script) {
			printf("script %d\n  model:  %s  kernel: %s", script, predicted, found);
			last_wrong = script;
			wrong++;
		}
		for (char *byte = found; *byte; byte++)
			sum = sum * 1000003 + *byte;
	}
	printf("%d of %d scripts differ, with %d steps\nchecksum %016lx\n", wrong, script + 1, steps, sum);
	fflush(stdout);
	sleep(1);
	return reboot(RB_AUTOBOOT);
}
