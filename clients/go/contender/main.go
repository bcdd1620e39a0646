// A participant of clients/tests, which describes its commands and its output.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	rmlock "example.org/rm/clients/go"
)

var (
	command, address, name = os.Args[1], os.Args[2], os.Args[3]
	client                 = rmlock.Client{Address: address}
)

// setting returns the value of an argument KEY=VALUE.
func setting(key string) string {
	for _, argument := range os.Args[4:] {
		if strings.HasPrefix(argument, key+"=") {
			return argument[len(key)+1:]
		}
	}
	return ""
}

func duration(key string) time.Duration {
	milliseconds, _ := strconv.ParseFloat(setting(key), 64)
	return time.Duration(milliseconds * float64(time.Millisecond))
}

func acquire(ctx context.Context, name string, options rmlock.Options) (*rmlock.Hold, error) {
	options.Type = setting("type")
	if setting("api") == "function" {
		return rmlock.Acquire(ctx, address, name, options)
	}
	if setting("capacity") != "" {
		options.Units = number("units")
		return client.AcquireSemaphore(ctx, name, number("capacity"), options)
	}
	if locks := (rmlock.Locks{Read: listed(name, "read"), Write: listed(name, "write")}); locks.Write != nil {
		return client.AcquireAll(ctx, locks, options)
	}
	return client.Acquire(ctx, name, options)
}

func number(key string) uint64 {
	value, _ := strconv.ParseUint(setting(key), 10, 64)
	return value
}

func listed(name, mode string) (names []string) {
	for _, suffix := range setting(mode) {
		names = append(names, name+string(suffix))
	}
	return names
}

func printTokens(hold *rmlock.Hold) {
	words := []any{"held"}
	for _, name := range append(listed(name, "read"), listed(name, "write")...) {
		words = append(words, hold.Fences()[name])
	}
	if len(words) == 1 {
		words = append(words, hold.Fence())
	}
	fences, _ := hold.PathFences()
	for _, fence := range fences {
		words = append(words, fence.Path, fence.Token, fence.IsAncestor)
	}
	fmt.Println(words...)
}

// now reads CLOCK_MONOTONIC, which all participants share.
func now() int64 {
	var reading syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, 1, uintptr(unsafe.Pointer(&reading)), 0)
	return reading.Nano()
}

func contend() {
	mode := []string{"read", "write"}[rand.Intn(2)]
	hold, err := acquire(context.Background(), name, rmlock.Options{Mode: mode, Lease: time.Second})
	if err != nil {
		time.Sleep(20 * time.Millisecond)
		return
	}
	for rounds := []int{1, 2, 3, 4, 5, 60}[rand.Intn(6)]; rounds > 0 && hold.Context().Err() == nil; rounds-- {
		fmt.Println("held", mode, hold.Fence(), now(), hold.ValidFor().Nanoseconds())
		time.Sleep(5 * time.Millisecond)
	}
	fmt.Println("end", now())
	_ = hold.Release()
}

func once() error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if setting("cancel_ms") != "" {
		time.AfterFunc(duration("cancel_ms"), cancel)
	}
	if setting("deadline_ms") != "" {
		ctx, cancel = context.WithTimeout(ctx, duration("deadline_ms"))
		defer cancel()
	}
	options := rmlock.Options{
		MaxHold:       duration("max_hold_ms"),
		Mode:          setting("mode"),
		Label:         name,
		Lease:         duration("lease_ms"),
		Timeout:       duration("timeout_ms"),
		Try:           setting("timeout_ms") == "0",
		ReleaseOnExit: command == "exit",
		Standby:       setting("standby") == "true",
	}
	if setting("label") == "default" {
		options.Label = ""
	}
	key := name
	if setting("name") == "malformed" {
		key += "\xe9"
	}
	started := time.Now()
	hold, err := acquire(ctx, key, options)
	if command == "timed" {
		fmt.Println(time.Since(started).Milliseconds())
		fmt.Scanln()
	}
	if err != nil {
		return err
	}

	printTokens(hold)
	switch command {
	case "exit":
		os.Exit(0)
	case "watch":
		ended, valid := hold.Context(), int64(0)
		for before := now(); ended.Err() == nil; before = now() {
			valid = before
		}
		fmt.Println(valid)
	case "overstay":
		<-hold.Context().Done()
		fmt.Println("ended")
		fmt.Scanln()
	case "hold":
		told := make(chan struct{})
		go func() { fmt.Scanln(); close(told) }()
		select {
		case <-hold.Context().Done():
		case <-told:
		}
	}
	return hold.Release()
}

func printWriter(writer *rmlock.Writer) {
	if writer == nil {
		fmt.Println("none")
	} else {
		fmt.Println(writer.Fence, writer.Label)
	}
}

func writer() error {
	for query := 0; query < 3; query++ {
		found, err := client.Writer(context.Background(), name)
		if err != nil {
			return err
		}
		printWriter(found)
	}
	return nil
}

func follow() error {
	return client.Follow(context.Background(), name, printWriter)
}

// each runs work concurrently for each index, and returns the number of successes.
func each(count int, work func(int) error) int32 {
	var successes atomic.Int32
	var all sync.WaitGroup
	for index := 0; index < count; index++ {
		all.Add(1)
		go func(index int) {
			defer all.Done()
			if work(index) == nil {
				successes.Add(1)
			}
		}(index)
	}
	all.Wait()
	return successes.Load()
}

func many() error {
	count := int(number("count"))
	holds := make([]*rmlock.Hold, count)
	fmt.Println("held", each(count, func(index int) (err error) {
		holds[index], err = acquire(context.Background(), fmt.Sprint(name, index), rmlock.Options{})
		return err
	}))
	fmt.Scanln()
	fmt.Println("kept", each(count, func(index int) error { return holds[index].Release() }))
	return nil
}

func queue() error {
	var latest atomic.Uint64
	fmt.Println("served", each(int(number("count")), func(int) error {
		hold, err := acquire(context.Background(), name, rmlock.Options{})
		if err != nil {
			return err
		}
		if latest.Swap(hold.Fence()) >= hold.Fence() {
			panic("the tokens do not rise")
		}
		return hold.Release()
	}))
	return nil
}

func main() {
	rand.Seed(now())
	for command == "contend" {
		contend()
	}
	run := map[string]func() error{"follow": follow, "many": many, "queue": queue, "writer": writer}[command]
	if run == nil {
		run = once
	}

	switch err := run(); {
	case err == nil:
		fmt.Println("released")
	case errors.Is(err, context.DeadlineExceeded):
		fmt.Println("deadline", errors.Is(err, rmlock.ErrUnavailable), rmlock.Retryable(err), err)
	case errors.Is(err, rmlock.ErrBusy):
		fmt.Println("busy")
	case errors.Is(err, rmlock.ErrLost):
		fmt.Println("lost")
	case errors.Is(err, context.Canceled):
		fmt.Println("canceled")
	case rmlock.Retryable(err):
		fmt.Println("unavailable")
	default:
		fmt.Println("refused", err)
	}
}
