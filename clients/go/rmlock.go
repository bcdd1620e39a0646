// Package rmlock takes distributed locks through the HTTP API of the host's rm agent.
//
// A [Client] acquires a [Hold], which is renewed in the background until you release it. This file
// is the whole package, so you can also copy it into a project. It needs Go 1.19 or later.
package rmlock

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// DefaultAddress is the agent's address unless the variable RM_LOCK_API is set.
const DefaultAddress = "127.0.0.1:7690"

// Test for these errors with [errors.Is].
var (
	// ErrBusy means that the lock was not granted within the timeout.
	ErrBusy = errors.New("the lock is busy")
	// ErrLost means that another holder may have had the lock.
	ErrLost = errors.New("the lock was lost")
	// ErrUnavailable means that the agent or the lock's server did not answer.
	ErrUnavailable = errors.New("the lock service is unavailable")
	// ErrLimit means that the agent has too many holds or followers.
	ErrLimit = errors.New("the lock service is at a limit")
	// ErrRefused means that the request is invalid or forbidden.
	ErrRefused = errors.New("the request was refused")

	errNoAnswer = fmt.Errorf("%w: no answer from the agent", ErrUnavailable)
)

// Retryable reports whether a new request can succeed after err. It is false after the deadline of
// a context.
func Retryable(err error) bool {
	isTemporary := errors.Is(err, ErrBusy) || errors.Is(err, ErrLost) ||
		errors.Is(err, ErrUnavailable) || errors.Is(err, ErrLimit)
	return isTemporary && !errors.Is(err, context.DeadlineExceeded)
}

// deadlineError is the end of a context's deadline during an outage. It matches both errors.
type deadlineError struct{ failure error }

func (e deadlineError) Error() string {
	return fmt.Sprintf("%v: %v", context.DeadlineExceeded, e.failure)
}
func (e deadlineError) Is(target error) bool { return target == context.DeadlineExceeded }
func (e deadlineError) Unwrap() error        { return e.failure }
func (e deadlineError) Timeout() bool        { return true }

// withFailure adds the last failure, if there is one, to the error of a context's deadline.
func withFailure(err, failure error) error {
	if err == context.DeadlineExceeded && failure != nil {
		return deadlineError{failure}
	}
	return err
}

const (
	// The delay before the first retry, and before the first renewal. A brief hold needs no renewal.
	pause = 50 * time.Millisecond
	// The time in which a working agent decides a try request.
	decisionTime = 3 * time.Second
	// How long a call that has reached its limit waits for each of its last answers.
	graceTime = 200 * time.Millisecond
	// The least time that a request gets for an immediate answer.
	answerTime = time.Second
	// The time in which a working agent answers a follower.
	followTime = 30 * time.Second
	// The longest time between two checks of a deadline. Timers stop while the machine is suspended.
	checkTime = time.Second
	// The resolution of /proc/uptime.
	bootClockTick = 10 * time.Millisecond
	// A timeout that stands for no limit.
	forever = 100 * 365 * 24 * time.Hour
	// The most new requests in flight to one agent. A larger burst would delay the renewals.
	startsMax = 256
	// The most renewals that are retried concurrently once the agent answers again.
	retriesMax = 64
)

// Options describes a request. The zero value waits for a write lock without a limit.
type Options struct {
	Type          string        // A declared lock type, "path" or "dlm".
	Mode          string        // "read", "write" or a mode of the type.
	Label         string        // A description for operators and followers. The default is "PROGRAM (pid N)".
	Lease         time.Duration // How long a crash of this process blocks the lock. The default is 10 s.
	Timeout       time.Duration // How long to wait for the lock. A negative timeout is like Try.
	Try           bool          // Do not wait for other holders.
	ReleaseOnExit bool          // On a Unix socket, free the lock as soon as this process exits.
	Standby       bool          // Wait as a candidate for a leader's lock, which is not reported as contention.
	Units         uint64        // How many units of a semaphore to acquire. The default is 1.

	// MaxHold is the longest time for the hold, if it is not zero. The hold then counts as lost, and
	// is no longer renewed. The lock stays blocked until Release, or else for the rest of its lease.
	MaxHold time.Duration
}

// Locks lists up to 1,024 read-write locks. A name in both lists is locked for writing.
type Locks struct {
	Read, Write []string
}

// Client is a client of one agent. The zero value is ready for use, also by several goroutines.
type Client struct {
	// Address is "HOST:PORT", "http://HOST:PORT" or "unix:PATH". The default is the value of
	// RM_LOCK_API, or else DefaultAddress.
	Address string
}

// Acquire waits for a lock, also while the agent is down. Canceling ctx withdraws the request, and
// has no effect on a hold. If the deadline of ctx ends during an outage of the agent, the error is
// both context.DeadlineExceeded and ErrUnavailable.
func (c *Client) Acquire(ctx context.Context, name string, options Options) (*Hold, error) {
	return c.acquire(ctx, []string{name}, map[string]any{"name": name}, options)
}

// AcquireSemaphore is like [Client.Acquire] for options.Units units of a semaphore. A name has one
// capacity at a time.
func (c *Client) AcquireSemaphore(ctx context.Context, name string, capacity uint64, options Options) (*Hold, error) {
	return c.acquire(ctx, []string{name}, map[string]any{"name": name, "capacity": capacity}, options)
}

// AcquireAll is like [Client.Acquire] for several locks, of which it gets all or none. Such calls
// cannot deadlock with each other. The loss of one lock is the loss of the hold.
func (c *Client) AcquireAll(ctx context.Context, locks Locks, options Options) (*Hold, error) {
	names := append(append([]string{}, locks.Read...), locks.Write...)
	listed := make([]map[string]string, len(names))
	for index, name := range names {
		listed[index] = map[string]string{"name": name, "mode": "write"}
		if index < len(locks.Read) {
			listed[index]["mode"] = "read"
		}
	}
	return c.acquire(ctx, names, map[string]any{"locks": listed}, options)
}

func (c *Client) acquire(ctx context.Context, names []string, target map[string]any, options Options) (*Hold, error) {
	agent, err := agentAt(c.Address, names...)
	if err != nil {
		return nil, err
	}
	return newRequest(agent, names, target, options).acquire(ctx, uncancelable{ctx})
}

// Acquire is like [Client.Acquire] at the address agent, with two differences. Canceling ctx also
// cancels the hold's context. A request without a timeout fails if the agent gives no first answer
// within the lease.
func Acquire(ctx context.Context, agent, name string, options Options) (*Hold, error) {
	if !strings.HasPrefix(agent, "http://") && !strings.HasPrefix(agent, "unix:") {
		return nil, fmt.Errorf("%w: the agent %q is not an http:// URL or unix:PATH", ErrRefused, agent)
	}
	connections, err := agentAt(agent, name)
	if err != nil {
		return nil, err
	}

	request := newRequest(connections, []string{name}, map[string]any{"name": name}, options)
	if request.timeout == forever {
		request.silentUntil = now().Add(request.lease)
	}
	return request.acquire(ctx, ctx)
}

// uncancelable keeps only the values of a context.
type uncancelable struct{ context.Context }

func (uncancelable) Deadline() (time.Time, bool) { return time.Time{}, false }
func (uncancelable) Done() <-chan struct{}       { return nil }
func (uncancelable) Err() error                  { return nil }

// request is a wait for one hold. It takes a new ID if the agent has forgotten the previous one.
type request struct {
	agent   *agent
	names   []string
	fields  map[string]any
	maxHold time.Duration
	lease   time.Duration
	timeout time.Duration
	// The end of the wait.
	end time.Time
	// The time at which to give up if the agent does not answer.
	silentUntil time.Time
	// The reason why the agent is unavailable, or nil if it has answered since.
	failure error
}

// newRequest adds the options to the fields that name the locks.
func newRequest(agent *agent, names []string, fields map[string]any, options Options) *request {
	r := &request{agent: agent, names: names, fields: fields, maxHold: forever, lease: 10 * time.Second, timeout: forever}
	if options.MaxHold != 0 {
		r.maxHold = clamp(options.MaxHold, 0, forever)
	}
	if options.Lease != 0 {
		r.lease = clamp(options.Lease, time.Second, time.Hour)
	}
	if options.Try {
		r.timeout = 0
	} else if options.Timeout != 0 {
		r.timeout = clamp(options.Timeout, 0, forever)
	}

	r.end = now().Add(r.timeout)
	if r.timeout == 0 {
		r.end = r.end.Add(decisionTime)
	}
	r.silentUntil = r.end

	r.fields["lease_ms"], r.fields["label"] = milliseconds(r.lease), defaultLabel()
	for field, value := range map[string]string{"type": options.Type, "mode": options.Mode, "label": options.Label} {
		if value != "" {
			r.fields[field] = value
		}
	}
	if options.ReleaseOnExit {
		r.fields["release_on_exit"] = true
	}
	if options.Standby {
		r.fields["standby"] = true
	}
	if options.Units != 0 {
		r.fields["units"] = options.Units
	}
	return r
}

// defaultLabel names this process, in the form that `rmctl why` knows.
func defaultLabel() string {
	program := "go"
	if len(os.Args) > 0 {
		program = filepath.Base(os.Args[0])
	}
	return fmt.Sprintf("%s (pid %d)", program, os.Getpid())
}

// acquire returns a hold whose context derives from parent.
func (r *request) acquire(ctx, parent context.Context) (*Hold, error) {
	if r.maxHold == 0 {
		return nil, fmt.Errorf("%w: MaxHold must not be negative", ErrRefused)
	}

	for attempts := 1; ; attempts++ {
		var id [16]byte
		if _, err := rand.Read(id[:]); err != nil {
			return nil, err
		}
		path := fmt.Sprintf("/v1/holds/%x", id)

		got, err := r.wait(ctx, path)
		if err == nil {
			return startHold(parent, r, path, got), nil
		}

		// A stopping agent refuses the request, and a killed agent forgets it.
		left := until(r.end)
		isStopping := errors.Is(err, ErrUnavailable) && !errors.Is(err, errNoAnswer)
		if isStopping && r.timeout > 0 && left > 0 {
			r.failure = err
		} else if !errors.Is(err, ErrLost) {
			return nil, withFailure(err, r.failure)
		}
		if err := sleep(ctx, backoff(attempts, left)); err != nil {
			return nil, withFailure(err, r.failure)
		}
	}
}

// wait requests the lock under one ID, and renews the request until it is decided.
//
// The agent has graceTime after the end of the wait to send its decision. It then has as long again
// for an immediate answer, which distinguishes a busy lock from a stalled agent.
func (r *request) wait(ctx context.Context, path string) (answer, error) {
	if r.timeout != forever {
		r.fields["timeout_ms"] = milliseconds(clamp(until(r.end), 0, r.timeout))
	}
	method, target, body := "PUT", path, r.fields
	decideBy := r.end.Add(graceTime)
	giveUpAt := decideBy.Add(graceTime)

	for failures := 0; ; {
		limit := clamp(until(decideBy), 0, r.lease/2)
		if body["known"] == nil {
			limit = clamp(until(giveUpAt), 0, clamp(r.lease/2, answerTime, forever))
		}
		got, err := r.agent.call(ctx, method, target, body, limit)

		switch {
		case err == nil && now().Before(got.deadline):
			return got, nil
		case err == nil && now().After(decideBy):
			return got, r.withdraw(path, ErrBusy)
		case err == nil:
			method, target, body = "POST", path+"/renew", map[string]any{"known": "waiting"}
			failures, r.silentUntil, r.failure = 0, r.end, nil
			continue
		case !errors.Is(err, errNoAnswer):
			return got, err
		case ctx.Err() != nil:
			return got, r.withdraw(path, ctx.Err())
		}

		// One failure may be due to an old connection.
		failures, r.failure = failures+1, err
		if now().After(giveUpAt) || (failures > 1 && now().After(r.silentUntil)) {
			return got, r.withdraw(path, err)
		}
		if method == "POST" {
			body = map[string]any{}
		}
		if err := sleep(ctx, backoff(failures, clamp(until(r.end), 0, r.lease))); err != nil {
			return got, r.withdraw(path, err)
		}
	}
}

// withdraw ends a request in the background, including a grant that came late, and returns cause.
// It waits briefly unless the agent is known to be unresponsive, because the process may exit next.
func (r *request) withdraw(path string, cause error) error {
	removed := make(chan error, 1)
	go func() { removed <- r.agent.remove(path, now().Add(r.lease)) }()
	if errors.Is(cause, errNoAnswer) {
		return cause
	}

	select {
	case <-removed:
	case <-time.After(graceTime):
		if r.failure == nil {
			r.failure = errNoAnswer
		}
	}
	return cause
}

// Hold is a held lock. A goroutine renews it until you call Release.
type Hold struct {
	agent  *agent
	path   string
	names  []string
	grant  answer
	ctx    context.Context
	cancel context.CancelFunc
	// The end of Options.MaxHold.
	heldUntil time.Time
	// Receives an element when the hold may retry its renewal.
	turn chan struct{}

	mutex    sync.Mutex
	deadline time.Time
	err      error

	release    sync.Once
	releaseErr error
}

func startHold(parent context.Context, r *request, path string, grant answer) *Hold {
	hold := &Hold{agent: r.agent, path: path, names: r.names, grant: grant, deadline: grant.deadline}
	hold.heldUntil = now().Add(r.maxHold)
	hold.turn = make(chan struct{}, 1)
	hold.ctx, hold.cancel = context.WithCancel(parent)
	hold.expire()
	time.AfterFunc(pause, hold.renew)
	return hold
}

// Fence returns the fencing token, which your storage must compare with earlier ones. After
// AcquireAll it returns 0, which is never a token.
func (h *Hold) Fence() uint64 { return h.grant.Fence }

// Fences returns the fencing token of each name that was passed to AcquireAll.
func (h *Hold) Fences() map[string]uint64 {
	fences := make(map[string]uint64, len(h.grant.Fences))
	for index, fence := range h.grant.Fences {
		fences[h.names[index]], _ = strconv.ParseUint(fence, 10, 64)
	}
	return fences
}

// PathFence is the fencing token of a path, or of one of its ancestors.
type PathFence struct {
	Path       string `json:"path"` // The normalized path, such as "/" or "users/ann".
	Token      uint64 `json:"token,string"`
	IsAncestor bool   `json:"is_ancestor"`
}

// PathFences returns the tokens of the root, the other ancestors and the path itself, in that
// order. It fails unless the lock has the type "path", and the agent runs 0.3.0 or later.
func (h *Hold) PathFences() ([]PathFence, error) {
	if len(h.grant.PathFences) == 0 {
		return nil, fmt.Errorf("%w: the lock is not a path, or the agent is older than 0.3.0", ErrRefused)
	}
	return append([]PathFence(nil), h.grant.PathFences...), nil
}

// Context returns a context that is canceled when the lock is lost or released. Its Err and Done
// methods check the deadline. A derived context relies on a timer, which can be late after a pause.
func (h *Hold) Context() context.Context { return holdContext{h.ctx, h} }

type holdContext struct {
	context.Context
	hold *Hold
}

func (c holdContext) Done() <-chan struct{} {
	c.hold.ValidFor()
	return c.Context.Done()
}

func (c holdContext) Err() error {
	c.hold.ValidFor()
	return c.Context.Err()
}

// ValidFor returns how long the lock stays held without a renewal, or zero if it has ended.
func (h *Hold) ValidFor() time.Duration {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	return h.checkLocked()
}

// checkLocked ends a hold whose time is over, and returns the time that is left.
func (h *Hold) checkLocked() time.Duration {
	leased, allowed := until(h.deadline), until(h.heldUntil)
	switch {
	case h.err != nil:
		return 0
	case leased > 0 && allowed > 0:
		return clamp(leased, 0, allowed)
	case leased < allowed:
		h.err = fmt.Errorf("%w: it was not renewed in time", ErrLost)
	default:
		h.err = fmt.Errorf("%w: it was held for longer than MaxHold", ErrLost)
	}
	h.cancel()
	return 0
}

// Release releases the lock. Stop working first. The error is ErrLost if the lock had been lost.
// It is ErrUnavailable if the agent did not answer before the hold's deadline.
func (h *Hold) Release() error {
	h.release.Do(func() {
		earlier := h.end(context.Canceled)
		// The deadline of an ended hold no longer changes.
		h.releaseErr = h.agent.remove(h.path, h.deadline)
		if errors.Is(earlier, ErrLost) {
			h.releaseErr = earlier
		}
	})
	return h.releaseErr
}

// end ends the hold, and returns the first cause.
func (h *Hold) end(cause error) error {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.checkLocked() > 0 {
		h.err = cause
	}
	h.cancel()
	return h.err
}

// expire ends the hold at its deadline, even if a renewal is stuck.
func (h *Hold) expire() {
	if left := h.ValidFor(); left > 0 {
		time.AfterFunc(clamp(left, 0, checkTime), h.expire)
	}
}

func (h *Hold) renew() {
	retries := &h.agent.retries
	defer retries.leave(h, 1)

	// Only this goroutine changes the deadline, so it can read it without the mutex.
	for failures := 0; h.ValidFor() > 0; {
		// After a failure, the agent must answer immediately.
		body := map[string]any{}
		if failures == 0 {
			body["known"] = "held"
		}
		got, err := h.agent.call(context.Background(), "POST", h.path+"/renew", body, until(h.deadline)*3/4)

		switch {
		case errors.Is(err, errNoAnswer):
			// The probe acts for all holds, so its pause stays short.
			failures++
			time.Sleep(clamp(backoff(failures, h.ValidFor()), 0, 2*pause))
			retries.waitForTurn(h)
		case errors.Is(err, ErrLost):
			h.end(err)
		case err != nil:
			h.end(fmt.Errorf("%w: %v", ErrLost, err))
		case got.Fence != h.grant.Fence || !reflect.DeepEqual(got.Fences, h.grant.Fences):
			h.end(fmt.Errorf("%w: its token has changed", ErrLost))
		default:
			h.extend(got.deadline)
			if failures > 0 {
				retries.leave(h, retriesMax)
			}
			failures = 0
		}
	}
}

// retries has the holds whose renewal has failed, which take turns in order of deadline. After a
// failure, only one hold at a time probes the agent. Its turn includes the pause before its next
// attempt.
type retries struct {
	mutex   sync.Mutex
	waiting []*Hold
	running map[*Hold]bool
}

func (r *retries) waitForTurn(h *Hold) {
	r.mutex.Lock()
	place := sort.Search(len(r.waiting), func(at int) bool { return r.waiting[at].deadline.After(h.deadline) })
	r.waiting = append(r.waiting, nil)
	copy(r.waiting[place+1:], r.waiting[place:])
	r.waiting[place] = h
	delete(r.running, h)
	r.mutex.Unlock()

	r.leave(nil, 1)
	<-h.turn
}

// leave ends the turn of h, if it has one, and starts turns until limit are running.
func (r *retries) leave(h *Hold, limit int) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	delete(r.running, h)
	for ; len(r.running) < limit && len(r.waiting) > 0; r.waiting = r.waiting[1:] {
		r.running[r.waiting[0]] = true
		r.waiting[0].turn <- struct{}{}
	}
}

// extend moves the deadline, unless the hold has ended.
func (h *Hold) extend(deadline time.Time) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.checkLocked() > 0 && deadline.After(h.deadline) {
		h.deadline = deadline
	}
}

// Writer is the holder of a write lock, such as a leader.
type Writer struct {
	Label string // The label of its request, such as its address.
	Node  string // The name of its client.
	Fence uint64 `json:",string"`
}

// Writer returns the holder of a write lock, or nil if the lock has no writer.
func (c *Client) Writer(ctx context.Context, name string) (*Writer, error) {
	return c.writerAfter(ctx, name, "")
}

// Follow calls changed with the current writer, and then with each new one. The writer is nil
// while the lock has none. Follow waits out any outage, and returns when ctx is canceled or the
// request is refused.
func (c *Client) Follow(ctx context.Context, name string, changed func(*Writer)) error {
	var failure error
	for known, failures := "", 0; ; {
		writer, err := c.writerAfter(ctx, name, known)
		if Retryable(err) {
			failures, failure = failures+1, err
			if err = sleep(ctx, backoff(failures, forever)); err == nil {
				continue
			}
		}
		if err != nil {
			return withFailure(err, failure)
		}

		current := "none"
		if writer != nil {
			current = fmt.Sprint(writer.Fence)
		}
		if current != known {
			changed(writer)
		}
		known, failures, failure = current, 0, nil
	}
}

func (c *Client) writerAfter(ctx context.Context, name, known string) (*Writer, error) {
	agent, err := agentAt(c.Address, name)
	if err != nil {
		return nil, err
	}

	escaped := strings.ReplaceAll(url.QueryEscape(name), "+", "%20")
	got, err := agent.call(ctx, "GET", "/v1/writer?name="+escaped+"&known="+known, nil, followTime)
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return got.Writer, err
}

// agent is the pool of connections to one address, which all clients share.
type agent struct {
	url       string
	transport *http.Transport
	// One element for each new request in flight.
	starts  chan struct{}
	retries retries
}

var agents sync.Map

// agentAt returns the pool for a request about the locks with these names.
func agentAt(address string, names ...string) (*agent, error) {
	for _, name := range names {
		if !utf8.ValidString(name) {
			// The JSON encoder would replace the invalid bytes, which names a different lock.
			return nil, fmt.Errorf("%w: the lock name %q is not valid UTF-8", ErrRefused, name)
		}
	}
	if address == "" {
		address = os.Getenv("RM_LOCK_API")
	}
	if address == "" {
		address = DefaultAddress
	}
	if known, ok := agents.Load(address); ok {
		return known.(*agent), nil
	}

	// Each hold keeps one connection busy. This transport uses no proxy.
	pool := &agent{
		transport: &http.Transport{MaxIdleConnsPerHost: 1024, IdleConnTimeout: 30 * time.Second},
		starts:    make(chan struct{}, startsMax),
		retries:   retries{running: map[*Hold]bool{}},
	}
	if path := strings.TrimPrefix(address, "unix:"); path != address && path != "" {
		pool.url = "http://localhost"
		pool.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}
	} else {
		pool.url = "http://" + strings.TrimRight(strings.TrimPrefix(address, "http://"), "/")
		parsed, err := url.Parse(pool.url)
		if err != nil || parsed.Hostname() == "" || (parsed.Port() == "" && !strings.HasPrefix(address, "http://")) {
			return nil, fmt.Errorf("%w: the address %q is not HOST:PORT or unix:PATH", ErrRefused, address)
		}
	}

	known, _ := agents.LoadOrStore(address, pool)
	return known.(*agent), nil
}

type answer struct {
	Reason, Error, Hint string
	Fence               uint64 `json:",string"`
	Fences              []string
	PathFences          []PathFence `json:"path_fences"`
	ValidMs             int64       `json:"valid_ms"`
	Writer              *Writer
	deadline            time.Time
}

// remove sends DELETE at least once, and repeats it until the agent answers or until deadline.
func (a *agent) remove(path string, deadline time.Time) error {
	for failures := 1; ; failures++ {
		limit := clamp(until(deadline)/2, answerTime, forever)
		_, err := a.call(context.Background(), "DELETE", path, nil, limit)

		left := until(deadline)
		if !errors.Is(err, errNoAnswer) || left <= 0 {
			return err
		}
		time.Sleep(backoff(failures, left))
	}
}

func (a *agent) call(ctx context.Context, method, path string, body map[string]any, limit time.Duration) (answer, error) {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, a.url+path, bytes.NewReader(text))
	if err != nil {
		return answer{}, err
	}
	request.Header.Set("Content-Type", "application/json")

	if method == "PUT" {
		select {
		case a.starts <- struct{}{}:
			defer func() { <-a.starts }()
		case <-ctx.Done():
			return answer{}, fmt.Errorf("%w: %v", errNoAnswer, ctx.Err())
		}
	}

	sent := now() // The validity counts from before the request.
	response, err := a.transport.RoundTrip(request)
	if err == nil {
		defer response.Body.Close()
		text, err = io.ReadAll(response.Body)
	}
	if err != nil {
		return answer{}, fmt.Errorf("%w: %v", errNoAnswer, err)
	}
	return decode(response.StatusCode, text, sent)
}

func decode(status int, text []byte, sent time.Time) (answer, error) {
	var got answer
	if status == http.StatusNoContent {
		return got, nil
	}
	if json.Unmarshal(text, &got) != nil || (status == http.StatusOK && !isAnswer(text)) {
		return got, fmt.Errorf("%w: the response with status %d is not from the lock API", ErrRefused, status)
	}
	got.deadline = sent.Add(time.Duration(got.ValidMs) * time.Millisecond)

	switch status {
	case http.StatusOK:
		return got, nil
	case http.StatusConflict:
		return got, fmt.Errorf("%w: %s", ErrBusy, got.Error)
	case http.StatusGone:
		return got, fmt.Errorf("%w: %s", ErrLost, got.Reason)
	case http.StatusTooManyRequests:
		return got, fmt.Errorf("%w: %s", ErrLimit, got.Error)
	case http.StatusServiceUnavailable:
		return got, fmt.Errorf("%w: %s", ErrUnavailable, got.Error)
	}
	return got, fmt.Errorf("%w: %s (%s)", ErrRefused, got.Error, got.Hint)
}

func isAnswer(text []byte) bool {
	return bytes.Contains(text, []byte(`"state"`)) || bytes.Contains(text, []byte(`"writer"`))
}

// backoff returns the pause after some failures, which leaves time for more attempts within left.
func backoff(failures int, left time.Duration) time.Duration {
	if failures > 5 {
		failures = 5
	}
	return clamp(left/4, pause/5, pause<<(failures-1))
}

func sleep(ctx context.Context, duration time.Duration) error {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return ctx.Err()
}

// now is like time.Now, but the result also advances while the machine is suspended.
func now() time.Time {
	current := time.Now()
	return current.Add(clock.suspended(current))
}

func until(deadline time.Time) time.Duration { return deadline.Sub(now()) }

// bootClock measures the time during which Go's monotonic clock has stopped.
type bootClock struct {
	// The kernel's boot clock. If it is nil, the wall clock is used.
	uptime *os.File
	start  time.Time

	mutex sync.Mutex
	// The wall clock at the last reading, in milliseconds. A suspension always changes it.
	readAt int64
	// Upper bounds on the boot clock's lead over the monotonic clock, at the start and now.
	firstLead, lead time.Duration
}

var clock = newBootClock()

func newBootClock() *bootClock {
	c := &bootClock{start: time.Now()}
	// The kernel's file has no length. Any other file, such as that of lxcfs, could block a read.
	if info, err := os.Stat("/proc/uptime"); err == nil && info.Size() == 0 {
		c.uptime, _ = os.Open("/proc/uptime")
	}
	lead, err := c.read()
	if err != nil {
		c.uptime = nil
		lead, _ = c.read()
	}
	c.firstLead, c.lead = lead+bootClockTick, lead+bootClockTick
	return c
}

// suspended returns how long the machine has been suspended since the program started.
func (c *bootClock) suspended(current time.Time) time.Duration {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if wall := current.UnixMilli(); wall != c.readAt {
		c.readAt = wall
		if lead, err := c.read(); err == nil && lead > c.lead {
			c.lead = lead + bootClockTick
		}
	}
	return c.lead - c.firstLead
}

// read returns the boot clock's lead. A pause between the two readings can only reduce the result.
func (c *bootClock) read() (time.Duration, error) {
	if c.uptime == nil {
		return time.Duration(time.Now().UnixNano()) - time.Since(c.start), nil
	}

	var text [32]byte
	length, _ := c.uptime.ReadAt(text[:], 0)
	seconds, _, _ := strings.Cut(string(text[:length]), " ")
	uptime, err := time.ParseDuration(seconds + "s")
	return uptime - time.Since(c.start), err
}

func clamp(value, least, most time.Duration) time.Duration {
	if value < least {
		return least
	} else if value > most {
		return most
	}
	return value
}

// milliseconds rounds up, so that a short timeout does not become a try request.
func milliseconds(duration time.Duration) int64 {
	return (duration + time.Millisecond - 1).Milliseconds()
}
