package invocation

import (
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"unsafe"
)

// goroutineWords is a number of words that the runtime's record of a goroutine has at least.
const goroutineWords = 48

// channel has the layout of runtime.hchan, up to its first receiver.
type channel struct {
	_        [8]uintptr
	receiver *struct{ goroutine unsafe.Pointer }
}

// isOwn reports whether the function with this name belongs to the project, and not to one of its dependencies.
func isOwn(function string) bool {
	if strings.HasPrefix(function, "main.") {
		return true
	}
	info, isKnown := debug.ReadBuildInfo()
	return isKnown && info.Main.Path != "" && strings.HasPrefix(function, info.Main.Path+"/")
}

// ownerOfTimer returns a function of the project that waits for a pending timer, or "".
func ownerOfTimer() string {
	for _, entry := range slices.Clone(allTimers.heap) {
		if entry.timer.state&stopped != 0 || entry.timer.when == 0 {
			continue
		}
		if name := entry.timer.owner(); isOwn(name) {
			return name
		}
	}
	return ""
}

// owner returns the function that the timer runs, or the one that has started the goroutine which waits for it.
func (t *timer) owner() string {
	if function, isFunction := t.arg.(func()); isFunction {
		return nameOf(*(**uintptr)(unsafe.Pointer(&function)))
	}

	argument := (*[2]unsafe.Pointer)(unsafe.Pointer(&t.arg))[1]
	switch nameOf(t.run) {
	case "runtime.goroutineReady":
		return creatorOf(argument)
	case "time.sendTime":
		if receiver := (*channel)(argument).receiver; receiver != nil {
			return creatorOf(receiver.goroutine)
		}
	}
	return ""
}

// creatorOf returns the function that has started a goroutine. A new goroutine shows in which word the runtime records that.
func creatorOf(goroutine unsafe.Pointer) string {
	nameAt := func(goroutine unsafe.Pointer, word int) string {
		return runtime.FuncForPC((*[goroutineWords]uintptr)(goroutine)[word]).Name()
	}
	go func() {}()
	defer runtime.Gosched()

	for _, probe := range runnableGoroutines() {
		for word := range goroutineWords {
			if nameAt(probe, word) == "weft/invocation.creatorOf" {
				return nameAt(goroutine, word)
			}
		}
	}
	panic(unknownRuntime)
}
