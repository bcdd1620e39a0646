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

// Retryable reports whether a new request can succeed after err.
func Retryable(err error) bool {
	return errors.Is(err, ErrBusy) || errors.Is(err, ErrLost) ||
		errors.Is(err, ErrUnavailable) || errors.Is(err, ErrLimit)
}

const (
	// The delay before the first retry, and before the first renewal. A brief hold needs no renewal.
	pause = 50 * time.Millisecond
	// The time beyond its timeout in which a working agent decides a request.
	decisionTime = 3 * time.Second
	// The least time that a request gets for an immediate answer.
	answerTime = time.Second
	// The time in which a working agent answers a follower.
	followTime = 30 * time.Second
	// A timeout that stands for no limit.
	forever = 100 * 365 * 24 * time.Hour
	// The most new requests in flight to one agent. A larger burst would delay the renewals.
	startsMax = 256
)

// Options describes a request. The zero value waits for a write lock without a limit.
type Options struct {
	Type          string        // A declared lock type, "path" or "dlm".
	Mode          string        // "read", "write" or a mode of the type.
	Label         string        // A description for operators and followers.
	Lease         time.Duration // How long a crash of this process blocks the lock. The default is 10 s.
	Timeout       time.Duration // How long to wait for the lock. A negative timeout is like Try.
	Try           bool          // Do not wait for other holders.
	ReleaseOnExit bool          // On a Unix socket, free the lock as soon as this process exits.
}

// Client is a client of one agent. The zero value is ready for use, also by several goroutines.
type Client struct {
	// Address is "HOST:PORT", "http://HOST:PORT" or "unix:PATH". The default is the value of
	// RM_LOCK_API, or else DefaultAddress.
	Address string
}

// Acquire waits for a lock, also while the agent is down. Canceling ctx withdraws the request, and
// has no effect on a hold.
func (c *Client) Acquire(ctx context.Context, name string, options Options) (*Hold, error) {
	agent, err := agentAt(c.Address, name)
	if err != nil {
		return nil, err
	}
	return newRequest(agent, name, options).acquire(ctx, uncancelable{ctx})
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

	request := newRequest(connections, name, options)
	if request.timeout == forever {
		request.silentUntil = time.Now().Add(request.lease)
	}
	return request.acquire(ctx, ctx)
}

// uncancelable keeps only the values of a context.
type uncancelable struct{ context.Context }

func (uncancelable) Deadline() (time.Time, bool) { return time.Time{}, false }
func (uncancelable) Done() <-chan struct{}       { return nil }
func (uncancelable) Err() error                  { return nil }

// request is a wait for one lock. It takes a new ID if the agent has forgotten the previous one.
type request struct {
	agent   *agent
	fields  map[string]any
	lease   time.Duration
	timeout time.Duration
	// The end of the wait.
	end time.Time
	// The time at which to give up if the agent does not answer.
	silentUntil time.Time
}

func newRequest(agent *agent, name string, options Options) *request {
	r := &request{agent: agent, lease: 10 * time.Second, timeout: forever}
	if options.Lease != 0 {
		r.lease = clamp(options.Lease, time.Second, time.Hour)
	}
	if options.Try {
		r.timeout = 0
	} else if options.Timeout != 0 {
		r.timeout = clamp(options.Timeout, 0, forever)
	}

	r.end = time.Now().Add(r.timeout)
	if r.timeout == 0 {
		r.end = r.end.Add(decisionTime)
	}
	r.silentUntil = r.end

	r.fields = map[string]any{"name": name, "lease_ms": milliseconds(r.lease)}
	for field, value := range map[string]string{"type": options.Type, "mode": options.Mode, "label": options.Label} {
		if value != "" {
			r.fields[field] = value
		}
	}
	if options.ReleaseOnExit {
		r.fields["release_on_exit"] = true
	}
	return r
}

// acquire returns a hold whose context derives from parent.
func (r *request) acquire(ctx, parent context.Context) (*Hold, error) {
	for attempts := 1; ; attempts++ {
		var id [16]byte
		if _, err := rand.Read(id[:]); err != nil {
			return nil, err
		}
		path := fmt.Sprintf("/v1/holds/%x", id)

		got, err := r.wait(ctx, path)
		if err == nil {
			return startHold(parent, r.agent, path, got), nil
		}

		// A stopping agent refuses the request, and a killed agent forgets it.
		left := time.Until(r.end)
		isStopping := errors.Is(err, ErrUnavailable) && !errors.Is(err, errNoAnswer)
		if !errors.Is(err, ErrLost) && !(isStopping && r.timeout > 0 && left > 0) {
			return nil, err
		}
		if err := sleep(ctx, backoff(attempts, left)); err != nil {
			return nil, err
		}
	}
}

// wait requests the lock under one ID, and renews the request until it is decided.
func (r *request) wait(ctx context.Context, path string) (answer, error) {
	if r.timeout != forever {
		r.fields["timeout_ms"] = milliseconds(clamp(time.Until(r.end), 0, r.timeout))
	}
	method, target, body := "PUT", path, r.fields
	decideBy := r.end.Add(decisionTime)

	for failures := 0; ; {
		limit := clamp(time.Until(decideBy), 0, r.lease/2)
		if body["known"] == nil {
			limit = clamp(limit, answerTime, forever)
		}
		got, err := r.agent.call(ctx, method, target, body, limit)

		switch {
		case err == nil && time.Now().Before(got.deadline):
			return got, nil
		case err == nil && time.Now().After(decideBy):
			return got, r.withdraw(path, ErrBusy)
		case err == nil:
			method, target, body = "POST", path+"/renew", map[string]any{"known": "waiting"}
			failures, r.silentUntil = 0, r.end
			continue
		case !errors.Is(err, errNoAnswer):
			return got, err
		}

		// One failure may be due to an old connection.
		if failures++; failures > 1 && time.Now().After(r.silentUntil) {
			return got, r.withdraw(path, err)
		}
		if method == "POST" {
			body = map[string]any{}
		} else if r.timeout > 0 {
			// The agent counts the timeout from a later PUT, so the client must enforce it.
			decideBy = r.end
		}
		if err := sleep(ctx, backoff(failures, clamp(time.Until(r.end), 0, r.lease))); err != nil {
			return got, r.withdraw(path, err)
		}
	}
}

// withdraw ends a request that may be waiting, and returns cause. Retries run in the background.
func (r *request) withdraw(path string, cause error) error {
	if err := r.agent.remove(path, time.Now()); errors.Is(err, errNoAnswer) {
		go r.agent.remove(path, time.Now().Add(r.lease))
	}
	return cause
}

// Hold is a held lock. A goroutine renews it until you call Release.
type Hold struct {
	agent  *agent
	path   string
	fence  uint64
	ctx    context.Context
	cancel context.CancelFunc

	mutex    sync.Mutex
	deadline time.Time
	err      error

	release    sync.Once
	releaseErr error
}

func startHold(parent context.Context, agent *agent, path string, grant answer) *Hold {
	hold := &Hold{agent: agent, path: path, fence: grant.Fence, deadline: grant.deadline}
	hold.ctx, hold.cancel = context.WithCancel(parent)
	hold.expire()
	time.AfterFunc(pause, hold.renew)
	return hold
}

// Fence returns the fencing token, which your storage must compare with earlier ones.
func (h *Hold) Fence() uint64 { return h.fence }

// Context returns a context that is canceled when the lock is lost or released.
func (h *Hold) Context() context.Context { return h.ctx }

// ValidFor returns how long the lock stays held without a renewal, or zero if it has ended.
func (h *Hold) ValidFor() time.Duration {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if left := time.Until(h.deadline); left > 0 && h.err == nil {
		return left
	}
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
	if h.err == nil && time.Until(h.deadline) <= 0 {
		h.err = fmt.Errorf("%w: it was not renewed in time", ErrLost)
	} else if h.err == nil {
		h.err = cause
	}
	h.cancel()
	return h.err
}

// expire ends the hold at its deadline, even if a renewal is stuck.
func (h *Hold) expire() {
	if left := h.ValidFor(); left > 0 {
		time.AfterFunc(left, h.expire)
	} else {
		h.end(ErrLost)
	}
}

func (h *Hold) renew() {
	for left, failures := h.ValidFor(), 0; left > 0; left = h.ValidFor() {
		// After a failure, the agent must answer immediately.
		body := map[string]any{}
		if failures == 0 {
			body["known"] = "held"
		}
		got, err := h.agent.call(context.Background(), "POST", h.path+"/renew", body, left*3/4)

		switch {
		case errors.Is(err, errNoAnswer):
			failures++
			time.Sleep(backoff(failures, h.ValidFor()))
		case errors.Is(err, ErrLost):
			h.end(err)
		case err != nil:
			h.end(fmt.Errorf("%w: %v", ErrLost, err))
		case got.Fence != h.fence:
			h.end(fmt.Errorf("%w: its token has changed", ErrLost))
		default:
			failures = 0
			h.extend(got.deadline)
		}
	}
}

// extend moves the deadline, unless the hold has ended.
func (h *Hold) extend(deadline time.Time) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.err == nil && time.Until(h.deadline) > 0 && deadline.After(h.deadline) {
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
	for known, failures := "", 0; ; {
		writer, err := c.writerAfter(ctx, name, known)
		if Retryable(err) {
			failures++
			if err := sleep(ctx, backoff(failures, forever)); err != nil {
				return err
			}
			continue
		} else if err != nil {
			return err
		}

		current := "none"
		if writer != nil {
			current = fmt.Sprint(writer.Fence)
		}
		if current != known {
			changed(writer)
		}
		known, failures = current, 0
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
	starts chan struct{}
}

var agents sync.Map

// agentAt returns the pool for a request about the lock name.
func agentAt(address, name string) (*agent, error) {
	if !utf8.ValidString(name) {
		// The JSON encoder would replace the invalid bytes, which names a different lock.
		return nil, fmt.Errorf("%w: the lock name %q is not valid UTF-8", ErrRefused, name)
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
	ValidMs             int64  `json:"valid_ms"`
	Writer              *Writer
	deadline            time.Time
}

// remove sends DELETE at least once, and repeats it until the agent answers or until deadline.
func (a *agent) remove(path string, deadline time.Time) error {
	for failures := 1; ; failures++ {
		limit := clamp(time.Until(deadline)/2, answerTime, forever)
		_, err := a.call(context.Background(), "DELETE", path, nil, limit)

		left := time.Until(deadline)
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

	sent := time.Now() // The validity counts from before the request.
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
