package web

import (
	"context"
	"time"

	clock "weft/internal/wit/wasi_clocks_monotonic_clock"
	poll "weft/internal/wit/wasi_io_poll"
)

const (
	// untilDeparture is the duration of the timer that Weft fires when the client leaves. On other hosts, it lasts 146 years.
	untilDeparture = 1<<62 + 1
	// checkInterval is how often goroutines that wait for a context learn of that. Go's scheduler cannot wait for a pollable.
	checkInterval = 100 * time.Millisecond
)

// clientContext is the context of a request, which is cancelled when the client leaves.
type clientContext struct {
	context.Context
	cancel    context.CancelFunc
	departure *poll.Pollable
	timer     *time.Timer
}

// current is nil outside a request.
var current *clientContext

func beginContext() *clientContext {
	ctx, cancel := context.WithCancel(context.Background())
	current = &clientContext{Context: ctx, cancel: cancel}
	return current
}

func (c *clientContext) end() {
	c.cancel()
	current = nil
	if c.timer != nil {
		c.timer.Stop()
	}
	if c.departure != nil {
		c.departure.Drop()
	}
}

func (c *clientContext) isWatched() bool { return c != nil && c.Context.Err() == nil }

func (c *clientContext) pollable() *poll.Pollable {
	if c.departure == nil {
		c.departure = clock.SubscribeDuration(untilDeparture)
	}
	return c.departure
}

// check cancels the context if the client has left.
func (c *clientContext) check() {
	if c.isWatched() && c.pollable().Ready() {
		c.cancel()
	}
}

func (c *clientContext) Err() error {
	c.check()
	return c.Context.Err()
}

func (c *clientContext) Done() <-chan struct{} {
	c.check()
	if c.timer == nil && c.isWatched() {
		c.timer = time.AfterFunc(checkInterval, func() {
			if c.Err() == nil {
				c.timer.Reset(checkInterval)
			}
		})
	}
	return c.Context.Done()
}

// await waits for pollable and drops it. It returns the error of ctx instead if the departure of the client cancels ctx meanwhile.
func await(ctx context.Context, pollable *poll.Pollable) error {
	defer pollable.Drop()
	if current.isWatched() && ctx.Done() != nil {
		poll.Poll([]*poll.Pollable{pollable, current.pollable()})
		current.check()
	}

	if err := ctx.Err(); err == context.Canceled {
		return err
	}
	pollable.Block()
	return nil
}
