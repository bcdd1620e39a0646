package rmlock_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"testing"
	"time"

	rmlock "example.org/rm/clients/go"
)

func ExampleClient_Acquire() {
	var client rmlock.Client
	hold, err := client.Acquire(context.Background(), "volumes/7", rmlock.Options{Timeout: time.Minute})
	if err != nil {
		log.Fatal(err)
	}

	// Pass hold.Context() to your work, and hold.Fence() to your storage.
	fmt.Println("held:", hold.Context().Err() == nil)
	fmt.Println("released:", hold.Release() == nil)
	// Output:
	// held: true
	// released: true
}

func ExampleClient_AcquireSemaphore() {
	ctx, client := context.Background(), rmlock.Client{}
	hold, err := client.AcquireSemaphore(ctx, "render", 4, rmlock.Options{Units: 3})
	if err != nil {
		log.Fatal(err)
	}
	defer hold.Release()

	_, err = client.AcquireSemaphore(ctx, "render", 4, rmlock.Options{Units: 2, Try: true})
	fmt.Println("busy:", errors.Is(err, rmlock.ErrBusy))
	// Output: busy: true
}

func ExampleClient_AcquireAll() {
	var client rmlock.Client
	locks := rmlock.Locks{Read: []string{"rates"}, Write: []string{"accounts/9", "accounts/7"}}
	hold, err := client.AcquireAll(context.Background(), locks, rmlock.Options{MaxHold: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	defer hold.Release()

	fmt.Println("tokens:", len(hold.Fences()))
	// Output: tokens: 3
}

func ExampleRetryable() {
	ctx, client := context.Background(), rmlock.Client{}
	hold, err := client.Acquire(ctx, "nightly", rmlock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer hold.Release()

	_, err = client.Acquire(ctx, "nightly", rmlock.Options{Try: true})
	fmt.Println(errors.Is(err, rmlock.ErrBusy), rmlock.Retryable(err))

	_, err = client.Acquire(ctx, "nightly", rmlock.Options{Mode: "unknown"})
	fmt.Println(errors.Is(err, rmlock.ErrRefused), rmlock.Retryable(err))
	// Output:
	// true true
	// true false
}

func ExampleClient_Follow() {
	var client rmlock.Client
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	leader, err := client.Acquire(ctx, "leader", rmlock.Options{Label: "10.0.0.7:80"})
	if err != nil {
		log.Fatal(err)
	}

	_ = client.Follow(ctx, "leader", func(writer *rmlock.Writer) {
		if writer == nil {
			fmt.Println("no leader")
			stop()
			return
		}
		fmt.Println("the leader is at", writer.Label)
		_ = leader.Release()
	})
	// Output:
	// the leader is at 10.0.0.7:80
	// no leader
}

// TestMain runs the examples against a server and an agent. rmd must be on the PATH.
func TestMain(m *testing.M) {
	folder, err := os.MkdirTemp("", "rmlock")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(folder)

	server, api := "unix:"+folder+"/server", "unix:"+folder+"/api"
	defer startRmd("--listen", server, "--data-dir", folder+"/data", "--wait-if-empty=false")()
	defer startRmd("--agent", "--creditor", server, "--listen", "unix:"+folder+"/agent", "--lock-api", api)()

	os.Setenv("RM_LOCK_API", api)
	m.Run()
}

// startRmd waits until rmd listens, and returns a function that stops it.
func startRmd(flags ...string) func() {
	rmd := exec.Command("rmd", append(flags, "--log", "error")...)
	rmd.Env, rmd.Stderr = []string{}, os.Stderr
	output, _ := rmd.StdoutPipe()
	if err := rmd.Start(); err != nil {
		log.Fatal("the examples need rmd on the PATH: ", err)
	}
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		log.Fatal("rmd did not start: ", err)
	}
	return func() {
		_ = rmd.Process.Kill()
		_ = rmd.Wait()
	}
}
