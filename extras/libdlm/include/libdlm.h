/* libdlm: six-mode locks for programs written for the Linux kernel's distributed lock manager.
 *
 * A lock is named within a lockspace and gets an ID when it is requested. The result of a call is
 * stored in its status block, whose sb_status is EINPROG until the call completes. The completion
 * callback (astaddr) then runs. The _wait functions block until the call completes.
 *
 * Functions return 0 on success, or -1 with errno set. A status block must stay valid at the same
 * address until its lock is released.
 *
 * After fork, the parent and the child share each open handle and its locks. Closing a handle
 * closes only the caller's copy, and the locks are released with the last copy. Make calls on a
 * shared handle from one process only, because each notice goes to the process that reads it
 * first. Threads are not inherited: the child may start its own. The child may also open new
 * handles. Handles are closed on exec.
 *
 * When locks are lost, the agent kills each process that has used their handle for anything except
 * closing or releasing it. A child's first use registers it with the agent, and fails if that fails.
 */
#ifndef __LIBDLM_H
#define __LIBDLM_H

#include <stdint.h>
#include <sys/types.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Size of a value block and maximum name lengths, in bytes. */
#define DLM_LVB_LEN 32
#define DLM_LOCKSPACE_LEN 64
#define DLM_RESNAME_MAXLEN 64

/* The status block of a lock. */
struct dlm_lksb {
	int sb_status;   /* 0, EINPROG, EUNLOCK, ECANCEL, or an errno such as EAGAIN, ETIMEDOUT or EDEADLK */
	uint32_t sb_lkid; /* lock ID */
	char sb_flags;   /* DLM_SBF_* flags */
	char *sb_lvbptr; /* value block buffer, for calls with LKF_VALBLK */
};

#define DLM_SBF_DEMOTED 0x01     /* the lock was temporarily demoted to NL */
#define DLM_SBF_VALNOTVALID 0x02 /* the value block is invalid */
#define DLM_SBF_ALTMODE 0x04     /* the lock was granted in the alternate mode, PR or CW */

#define ECANCEL 0x10001 /* the request was canceled */
#define EUNLOCK 0x10002 /* the lock was released */
#define EINPROG 0x10003 /* the call is still in progress */

/* Modes: null, concurrent read, concurrent write, protected read, protected write, exclusive. */
#define LKM_NLMODE 0
#define LKM_CRMODE 1
#define LKM_CWMODE 2
#define LKM_PRMODE 3
#define LKM_PWMODE 4
#define LKM_EXMODE 5

/* Lock and unlock flags. Unlock functions take CANCEL, FORCEUNLOCK, VALBLK, IVVALBLK and WAIT, and
 * fail with EINVAL for any other flag. Lock functions reject CANCEL, and ignore FORCEUNLOCK and
 * unknown flags.
 */
#define LKF_NOQUEUE 0x00000001     /* fail with EAGAIN instead of waiting */
#define LKF_CANCEL 0x00000002      /* cancel the pending request or conversion */
#define LKF_CONVERT 0x00000004     /* change the mode of the lock in sb_lkid */
#define LKF_VALBLK 0x00000008      /* read or write the value block */
#define LKF_QUECVT 0x00000010      /* wait behind earlier conflicting conversions */
#define LKF_IVVALBLK 0x00000020    /* invalidate the value block instead of writing it */
#define LKF_CONVDEADLK 0x00000040  /* resolve a conversion deadlock by demoting to NL */
#define LKF_PERSISTENT 0x00000080  /* keep the lock when the process exits */
#define LKF_NODLCKWT 0x00000100    /* keep waiting in a conversion deadlock; implies NODLCKBLK */
#define LKF_NODLCKBLK 0x00000200   /* exclude the lock from deadlock detection across locks */
#define LKF_EXPEDITE 0x00000400    /* grant a new NL lock even if requests are waiting (the default) */
#define LKF_NOQUEUEBAST 0x00000800 /* with NOQUEUE: still send blocking notices to the holders */
#define LKF_HEADQUE 0x00001000     /* wait at the head of the conversion queue or the wait queue */
#define LKF_NOORDER 0x00002000     /* wait only for granted locks, not for queued requests */
#define LKF_ORPHAN 0x00004000      /* adopt a persistent lock of a process that has exited */
#define LKF_ALTPR 0x00008000       /* accept PR if it is available before the requested mode */
#define LKF_ALTCW 0x00010000       /* accept CW if it is available before the requested mode */
#define LKF_FORCEUNLOCK 0x00020000 /* unlock even if a request or conversion is pending (the default) */
#define LKF_TIMEOUT 0x00040000     /* wait at most *timeout hundredths of a second; no limit without one */
#define LKF_WAIT 0x80000000        /* wait like the _wait functions; astaddr is not called */

/* Flags for dlm_new_lockspace. Other flags are ignored. */
#define DLM_LSFL_TIMEWARN 0x00000002 /* no effect, as in Linux's libdlm 4.2 */
#define DLM_LSFL_FS 0x00000004       /* no effect: in Linux it only matters to kernel file systems */
#define DLM_LSFL_NEWEXCL 0x00000008  /* fail with EEXIST if this host has already joined */

/* An open lockspace. */
typedef void *dlm_lshandle_t;

/* Joins and opens a lockspace. The other hosts see the join before it returns. The host stays in
 * the lockspace until each join has been released. mode is not used: the permissions of the agent's
 * socket control access.
 */
extern dlm_lshandle_t dlm_create_lockspace(const char *name, mode_t mode);
extern dlm_lshandle_t dlm_new_lockspace(const char *name, mode_t mode, uint32_t flags);
/* Opens a lockspace that this host has already joined. */
extern dlm_lshandle_t dlm_open_lockspace(const char *name);
/* Closes a handle. Closing its last copy releases its locks, except the persistent ones. */
extern int dlm_close_lockspace(dlm_lshandle_t ls);
/* Closes the handle and leaves the lockspace. Without force, fails with EBUSY if other handles
 * still have locks in it.
 */
extern int dlm_release_lockspace(const char *name, dlm_lshandle_t ls, int force);

/* Lock and unlock functions. parent is ignored, and a range fails with ENOSYS. A lock call that
 * does not wait needs astaddr. xid identifies a lock transaction for deadlock detection. A waiting
 * lock call is a cancellation point. Its request stays queued if the thread is canceled.
 */
extern int dlm_ls_lock(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name,
		       unsigned int namelen, uint32_t parent, void (*astaddr)(void *astarg), void *astarg,
		       void (*bastaddr)(void *astarg), void *range);
extern int dlm_ls_lockx(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name,
			unsigned int namelen, uint32_t parent, void (*astaddr)(void *astarg), void *astarg,
			void (*bastaddr)(void *astarg), uint64_t *xid, uint64_t *timeout);
extern int dlm_ls_lock_wait(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name,
			    unsigned int namelen, uint32_t parent, void *bastarg, void (*bastaddr)(void *bastarg),
			    void *range);
extern int dlm_ls_unlock(dlm_lshandle_t ls, uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb, void *astarg);
extern int dlm_ls_unlock_wait(dlm_lshandle_t ls, uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb);
/* Cancels a request, which completes with EDEADLK. Accepts the unlock flags except WAIT, which
 * have no effect.
 */
extern int dlm_ls_deadlock_cancel(dlm_lshandle_t ls, uint32_t lkid, uint32_t flags);
/* Releases the orphaned locks of a process on this host, or of all its processes if pid is 0. */
extern int dlm_ls_purge(dlm_lshandle_t ls, int nodeid, int pid);

/* Equivalents of the dlm_ls_ functions for the lockspace "default". */
extern int dlm_lock(uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
		    uint32_t parent, void (*astaddr)(void *astarg), void *astarg, void (*bastaddr)(void *astarg),
		    void *range);
extern int dlm_lock_wait(uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
			 uint32_t parent, void *bastarg, void (*bastaddr)(void *bastarg), void *range);
extern int dlm_unlock(uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb, void *astarg);
extern int dlm_unlock_wait(uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb);

/* The descriptor becomes readable when notices are pending. dlm_dispatch runs their callbacks. */
extern int dlm_get_fd(void);
extern int dlm_ls_get_fd(dlm_lshandle_t ls);
extern int dlm_dispatch(int fd);

extern int dlm_kernel_version(uint32_t *maj, uint32_t *min, uint32_t *patch);
extern void dlm_library_version(uint32_t *maj, uint32_t *min, uint32_t *patch);

/* Extensions that Linux's libdlm does not have. */
#define DLM_RM_EXTENSIONS 1

/* Opens a lockspace that this host has joined, as a member of a group. The group owns the locks, and
 * keeps them until its last handle on this host is closed. Any member can convert or release them.
 * A lock's callbacks go to the handle that last requested or converted it.
 */
extern dlm_lshandle_t dlm_open_group(const char *name, uint32_t group);

/* Turns deadlock detection on or off for this process's later requests that have no xid and no
 * blocking callback. RM_DLM_DETECT_DEADLOCKS=1 turns it on at startup. Use it only if the process
 * releases no lock while one of its requests waits, or requests may fail with a false EDEADLK.
 */
extern void dlm_detect_deadlocks(int enable);

/* A number of up to 128 bits. */
struct dlm_count {
	uint64_t low;
	uint64_t high;
};

#define DLM_COUNTER_GET 0      /* read the counter; a new counter is 0 */
#define DLM_COUNTER_ADD 1      /* add the operand, wrapping around */
#define DLM_COUNTER_SUB 2      /* subtract the operand; ERANGE if it exceeds the counter */
#define DLM_COUNTER_SET 3      /* set the value and the width */
#define DLM_COUNTER_AT_LEAST 4 /* raise the counter to the operand if it is lower */
#define DLM_COUNTER_DELETE 5   /* delete the counter */

/* Atomically reads or changes a cluster-wide counter of 32, 64, 96 or 128 bits. count holds the
 * operand and receives the new value. If a crash may have lost an update, GET, ADD and SUB fail with
 * ESTALE until another operation is called.
 */
extern int dlm_ls_counter(dlm_lshandle_t ls, const void *name, unsigned int namelen, uint32_t operation, uint32_t bits,
			  struct dlm_count *count);

/* Available in libdlm but not in libdlm_lt. */
#ifdef _REENTRANT
/* Start or stop a background thread that runs the callbacks. */
extern int dlm_pthread_init(void);
extern int dlm_ls_pthread_init(dlm_lshandle_t ls);
extern int dlm_pthread_cleanup(void);
/* Take or release a lock in the lockspace "default" without a status block. If lock_resource opens
 * that lockspace, it also starts the thread.
 */
extern int lock_resource(const char *resource, int mode, int flags, int *lockid);
extern int unlock_resource(int lockid);
#endif

#ifdef __cplusplus
}
#endif

#endif
