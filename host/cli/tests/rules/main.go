// The actor in Go for the table in tests/it/project/rules.rs.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"weft/kv"
)

var token = os.Getenv("TOKEN")

// A direct call would be inlined, and its closure would then belong to this package.
var onceFunc = sync.OnceFunc

func main() {
	fmt.Println("the actor starts")
	if os.Getenv("MODE") == "fail" {
		panic("a setting is missing")
	}
	if os.Getenv("MODE") == "write" {
		go kv.Default.Set("a", []byte("b"))
	}
	leaveTimer(os.Getenv("MODE"))
	http.HandleFunc("/", handle)
}

func leaveTimer(mode string) {
	again := func() { fmt.Println("the actor starts again") }

	switch mode {
	case "function":
		time.AfterFunc(time.Second, again)
	case "sleep":
		go time.Sleep(time.Second)
	case "ticker":
		// The package context starts a goroutine that waits without a timer.
		context.AfterFunc(cancelled(), func() { <-make(chan int) })
		go func() {
			for range time.Tick(time.Second) {
			}
		}()
	case "package":
		// The function of this timer belongs to the package sync.
		time.AfterFunc(100*time.Millisecond, onceFunc(again))
		go func() { <-make(chan int) }()
	}
}

func cancelled() context.Context {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	return done
}

func handle(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	text := string(body)

	switch r.URL.Path {
	case "/later":
		delay, _ := strconv.Atoi(text)
		go func() {
			time.Sleep(time.Duration(delay) * time.Millisecond)
			fmt.Println("fired after", text)
		}()
	case "/endless":
		go func() { select {} }()
		go func() {
			for range time.Tick(10 * time.Millisecond) {
			}
		}()
	case "/request":
		go http.Get(text)
	case "/recover":
		if _, err := http.Get(text); err != nil {
			slog.Error("the request failed", "error", err)
		}
	case "/ask", "/stream":
		if r.URL.Path == "/stream" {
			w.(http.Flusher).Flush()
		}
		request, _ := http.NewRequestWithContext(r.Context(), http.MethodGet, text, nil)
		if _, err := http.DefaultClient.Do(request); errors.Is(err, context.Canceled) {
			fmt.Println("the client of", r.URL.Path, "has left")
		}
	}
	fmt.Fprint(w, token, " ", rand.Float64())
}
