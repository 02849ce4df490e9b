package invocation

import (
	"runtime"
	"slices"
	"strings"
	"time"
	"unsafe"

	"weft/internal/report"
)

const (
	// AfterResponse is the time within which a timer must be due, so that an invocation waits for it after its response.
	AfterResponse = time.Minute
	// BeforeReturn is that time for the other exports. They return only afterwards, so a forgotten timeout must not delay them.
	BeforeReturn = time.Second

	// never is the time of the timers that the start-up has left.
	never = 1 << 62

	// startUpYieldsMax ends the start-up although goroutines can still run. That of os/signal never blocks, for example.
	startUpYieldsMax = 1000
	// runnable is the status of a goroutine that waits only for the thread.
	runnable = 1
	// stopped is the bit of a timer that has been stopped, and is still in the heap.
	stopped = 4

	unknownRuntime = "this version of weft cannot read the timers of this version of Go: upgrade weft, or use Go 1.26"
)

// timer has the layout of runtime.timer. Go has no public way to ask which timers are pending.
type timer struct {
	_      uintptr
	_      uint8
	state  uint8
	_      [2]bool
	_      [2]uint32
	when   int64
	period int64
	run    *uintptr
	arg    any
	_      uintptr
	all    *timers
}

// timers has the layout of runtime.timers.
type timers struct {
	_    uintptr
	heap []struct {
		timer *timer
		_     int64
	}
}

//go:linkname eachGoroutine runtime.forEachG
func eachGoroutine(visit func(goroutine unsafe.Pointer))

//go:linkname statusOf runtime.readgstatus
func statusOf(goroutine unsafe.Pointer) uint32

//go:linkname isOfRuntime runtime.isSystemGoroutine
func isOfRuntime(goroutine unsafe.Pointer, isFixed bool) bool

//go:linkname resetTimer runtime.(*timer).reset
func resetTimer(t *timer, when, period int64) bool

//go:linkname blockThread runtime.usleep
func blockThread(microseconds uint32)

//go:linkname now runtime.nanotime
func now() int64

var (
	// isRunning is false in the exports that must not call the host, such as those that free a result.
	isRunning bool
	allTimers *timers

	// ofStartUp is what the start-up has left. It belongs to no invocation, so none waits for it.
	ofStartUp struct {
		goroutines int
		busy       []unsafe.Pointer
	}
)

// init finds the runtime's timers, and checks their layout, so that a change of Go's internals fails the deploy.
func init() {
	probe := time.AfterFunc(time.Hour, func() {})
	defer probe.Stop()

	own := &(*struct {
		_ time.Timer
		timer
	})(unsafe.Pointer(probe)).timer
	left := time.Duration(own.when - now())
	if left > time.Hour || left < time.Hour/2 || own.period != 0 || own.all == nil || nameOf(own.run) != "time.goFunc" {
		panic(unknownRuntime)
	}
	allTimers = own.all
}

// nameOf returns the name of the function to which a value of a function type points.
func nameOf(function *uintptr) string { return runtime.FuncForPC(*function).Name() }

// runnableGoroutines returns the program's other goroutines that can run now.
func runnableGoroutines() (found []unsafe.Pointer) {
	// The runtime holds a lock during the visits, so they must not allocate.
	found = make([]unsafe.Pointer, 0, runtime.NumGoroutine())
	eachGoroutine(func(goroutine unsafe.Pointer) {
		isWanted := statusOf(goroutine) == runnable && !isOfRuntime(goroutine, true)
		if isWanted && len(found) < cap(found) && !slices.Contains(ofStartUp.busy, goroutine) {
			found = append(found, goroutine)
		}
	})
	return found
}

// isWork reports whether the timer runs a function of the program once, or wakes one of its goroutines.
func (t *timer) isWork() bool {
	if t.state&stopped != 0 || t.when == 0 || t.when == never || t.period != 0 {
		return false
	}

	// The deadline of a context matters only to a goroutine.
	if function, isFunction := t.arg.(func()); isFunction {
		isOfContext := strings.HasPrefix(nameOf(*(**uintptr)(unsafe.Pointer(&function))), "context.")
		return !isOfContext || runtime.NumGoroutine() > ofStartUp.goroutines
	}

	name := nameOf(t.run)
	return name == "time.sendTime" || name == "runtime.goroutineReady"
}

// nextTimer returns when the next timer with work is due, or 0.
func nextTimer() (first int64) {
	for _, entry := range allTimers.heap {
		if (first == 0 || entry.timer.when < first) && entry.timer.isWork() {
			first = entry.timer.when
		}
	}
	return first
}

// EndStartUp runs the goroutines that the start-up has begun, until they wait. Otherwise each invocation would repeat that work.
func EndStartUp() {
	for yields := 0; yields < startUpYieldsMax && len(runnableGoroutines()) > 0; yields++ {
		runtime.Gosched()
	}

	ofStartUp.goroutines, ofStartUp.busy = runtime.NumGoroutine(), runnableGoroutines()

	if owner := ownerOfTimer(); owner != "" {
		panic(owner + " leaves a timer in the start-up, which would never fire: use a schedule, or set the timer in a handler")
	}
	if nextTimer() != 0 {
		report.SendToWeft(`{"dropped":"timer"}`)
	}

	// These timers would become overdue in the saved memory, and then fire in each invocation.
	for _, entry := range slices.Clone(allTimers.heap) {
		if entry.timer.state&stopped == 0 && entry.timer.when != 0 {
			resetTimer(entry.timer, never, entry.timer.period)
		}
	}
}

// Finish runs the goroutines and the timers that the invocation has left. It does not wait for tickers, or for goroutines that
// nothing can wake, and only for the timers that are due within waitMax.
func Finish(waitMax time.Duration) {
	if !isRunning {
		return
	}
	isRunning = false

	var end int64
	for {
		for runtime.NumGoroutine() > 1 && len(runnableGoroutines()) > 0 {
			runtime.Gosched()
		}

		due := nextTimer()
		if due == 0 {
			return
		}
		if end == 0 {
			end = now() + int64(waitMax)
		}
		if due > end {
			report.SendToWeft(`{"dropped":"timer"}`)
			return
		}

		// A goroutine that never blocks would use the processor during a sleep.
		if len(ofStartUp.busy) > 0 {
			blockThread(uint32(max(due-now(), 0) / 1000))
		}
		time.Sleep(max(time.Duration(due-now()), time.Microsecond))
	}
}
