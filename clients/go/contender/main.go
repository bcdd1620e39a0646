// A participant of clients/tests, which describes its commands and its output.
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"syscall"
	"time"
	"unsafe"

	"rmlock"
)

// now reads CLOCK_MONOTONIC, which all participants share.
func now() int64 {
	var reading syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, 1, uintptr(unsafe.Pointer(&reading)), 0)
	return reading.Nano()
}

func contend(agent, name string) {
	mode := []string{"read", "write"}[rand.Intn(2)]
	hold, err := rmlock.Acquire(context.Background(), agent, name, rmlock.Options{Mode: mode, Lease: time.Second})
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

func once(agent, name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	if os.Args[1] == "cancel" {
		time.AfterFunc(300*time.Millisecond, cancel)
	}
	defer cancel()
	options := rmlock.Options{Label: name, Lease: 2 * time.Second, Try: os.Args[1] == "try"}
	if os.Args[1] == "malformed" {
		name += "\xe9"
	}
	hold, err := rmlock.Acquire(ctx, agent, name, options)
	if err != nil {
		return err
	}
	fmt.Println("held", hold.Fence())
	if os.Args[1] == "hold" {
		<-hold.Context().Done()
	}
	return hold.Release()
}

func main() {
	rand.Seed(now())
	for os.Args[1] == "contend" {
		contend(os.Args[2], os.Args[3])
	}
	switch err := once(os.Args[2], os.Args[3]); {
	case errors.Is(err, rmlock.ErrBusy):
		fmt.Println("busy")
	case errors.Is(err, rmlock.ErrLost):
		fmt.Println("lost")
	case errors.Is(err, context.Canceled):
		fmt.Println("canceled")
	case err != nil:
		fmt.Println("error", err)
	default:
		fmt.Println("released")
	}
}
