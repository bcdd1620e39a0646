// Package rmlock takes locks through the HTTP API of the host's rm agent. Copy this file into your
// project. It needs Go 1.19 or later.
package rmlock

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

var (
	// ErrBusy means that the lock was not granted within the timeout.
	ErrBusy = errors.New("the lock is busy")
	// ErrLost means that another holder may have had the lock.
	ErrLost = errors.New("the lock was lost")

	errNetwork = errors.New("no answer from the agent")
	// This transport uses no proxy.
	client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64, IdleConnTimeout: 30 * time.Second}}
)

// The delay before a retry, and before the first renewal. A brief hold needs no renewal.
const pause = 50 * time.Millisecond

// The time beyond its timeout in which a working agent decides a request.
const answerTime = 3 * time.Second

// Options describes a request. The zero value waits for a write lock without a limit.
type Options struct {
	Type    string        // A declared lock type, "path" or "dlm".
	Mode    string        // "read", "write" or a mode of the type.
	Label   string        // A description for operators and followers.
	Lease   time.Duration // How long a crash of this process blocks the lock. The default is 10 s.
	Timeout time.Duration // How long to wait for the lock.
	Try     bool          // Do not wait for other holders.
}

// Hold is a held lock. A goroutine renews it until you call Release.
type Hold struct {
	url      string
	fence    uint64
	ctx      context.Context
	cancel   context.CancelFunc
	mutex    sync.Mutex
	deadline time.Time
	err      error
}

type answer struct {
	State, Reason, Error string
	Fence                uint64 `json:",string"`
	ValidMs              int64  `json:"valid_ms"`
	deadline             time.Time
}

// Acquire waits for the lock at agent, such as "http://127.0.0.1:7690". Canceling ctx withdraws the
// request or cancels the hold's context, but only Release releases a held lock.
func Acquire(ctx context.Context, agent, name string, options Options) (*Hold, error) {
	if !strings.HasPrefix(agent, "http://") {
		return nil, fmt.Errorf("the agent %q is not an http:// URL", agent)
	}
	if !utf8.ValidString(name) {
		// The JSON encoder would replace the invalid bytes, which names a different lock.
		return nil, fmt.Errorf("the lock name %q is not valid UTF-8", name)
	}
	for started, timeout := time.Now(), options.Timeout; ; time.Sleep(pause) {
		// A restarted agent has forgotten the request, so make a new one.
		hold, err := request(ctx, strings.TrimRight(agent, "/"), name, options)
		if !errors.Is(err, ErrLost) {
			return hold, err
		}
		options.Timeout = timeout - time.Since(started)
		if timeout == 0 {
			options.Timeout = 0
		}
		options.Try = options.Try || options.Timeout < 0
	}
}

func request(ctx context.Context, agent, name string, options Options) (*Hold, error) {
	var id [16]byte
	if _, err := rand.Read(id[:]); err != nil {
		return nil, err
	}
	if options.Lease == 0 {
		options.Lease = 10 * time.Second
	}
	body := map[string]any{"name": name, "lease_ms": options.Lease.Milliseconds()}
	for field, value := range map[string]string{"type": options.Type, "mode": options.Mode, "label": options.Label} {
		if value != "" {
			body[field] = value
		}
	}
	if options.Try {
		options.Timeout = 0
	}
	patience := options.Lease // How long the agent may be silent.
	if options.Try || options.Timeout != 0 {
		body["timeout_ms"] = options.Timeout.Milliseconds()
		patience = shorter(patience, options.Timeout+answerTime)
	}
	hold := &Hold{url: fmt.Sprintf("%s/v1/holds/%x", agent, id)}
	method, url, heard := "PUT", hold.url, time.Now()
	for {
		got, err := call(ctx, method, url, body, shorter(options.Lease/2, patience))
		switch {
		case err == nil && time.Now().Before(got.deadline):
			hold.fence, hold.deadline = got.Fence, got.deadline
			hold.ctx, hold.cancel = context.WithCancel(ctx)
			hold.expire()
			time.AfterFunc(pause, hold.renew)
			return hold, nil
		case err == nil:
			method, url, heard = "POST", hold.url+"/renew", time.Now()
			body = map[string]any{"known": "waiting"}
		case !errors.Is(err, errNetwork):
			return nil, err
		case ctx.Err() == nil && time.Since(heard) < patience:
			time.Sleep(pause)
		default:
			_, _ = call(context.Background(), "DELETE", hold.url, nil, time.Second)
			if ctx.Err() != nil {
				err = ctx.Err()
			}
			return nil, err
		}
	}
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
func (h *Hold) Release() error {
	earlier := h.end(context.Canceled)
	// If the agent does not answer, the lease frees the lock.
	_, err := call(context.Background(), "DELETE", h.url, nil, time.Second)
	for _, cause := range []error{earlier, err} {
		if errors.Is(cause, ErrLost) {
			return cause
		}
	}
	return nil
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
	body := map[string]any{"known": "held"}
	for left := h.ValidFor(); left > 0; left = h.ValidFor() {
		got, err := call(context.Background(), "POST", h.url+"/renew", body, left*3/4)
		if errors.Is(err, errNetwork) {
			body = map[string]any{}
			time.Sleep(pause)
			continue
		}
		if err == nil && got.Fence != h.fence {
			err = fmt.Errorf("%w: its token has changed", ErrLost)
		} else if err != nil && !errors.Is(err, ErrLost) {
			err = fmt.Errorf("%w: %v", ErrLost, err)
		}
		if err != nil {
			h.end(err)
			return
		}
		body = map[string]any{"known": "held"}
		h.mutex.Lock()
		if time.Until(h.deadline) > 0 && got.deadline.After(h.deadline) {
			h.deadline = got.deadline
		}
		h.mutex.Unlock()
	}
}

func call(ctx context.Context, method, url string, body map[string]any, timeout time.Duration) (answer, error) {
	var got answer
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(text))
	if err != nil {
		return got, err
	}
	request.Header.Set("Content-Type", "application/json")
	sent := time.Now() // The validity counts from before the request.
	response, err := client.Do(request)
	if err == nil {
		defer response.Body.Close()
		text, err = io.ReadAll(response.Body)
	}
	if err != nil {
		return got, fmt.Errorf("%w: %v", errNetwork, err)
	}
	if response.StatusCode == http.StatusNoContent {
		return got, nil
	}
	err = json.Unmarshal(text, &got)
	got.deadline = sent.Add(time.Duration(got.ValidMs) * time.Millisecond)
	switch {
	case response.StatusCode == http.StatusConflict:
		return got, fmt.Errorf("%w: %s", ErrBusy, got.Error)
	case response.StatusCode == http.StatusGone:
		return got, fmt.Errorf("%w: %s", ErrLost, got.Reason)
	case response.StatusCode != http.StatusOK || err != nil || got.State == "":
		return got, fmt.Errorf("%s: %s", response.Status, bytes.TrimSpace(text))
	}
	return got, nil
}

func shorter(a, b time.Duration) time.Duration {
	if a < b {
		return a
	}
	return b
}
