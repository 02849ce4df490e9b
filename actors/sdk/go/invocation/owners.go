package invocation

import (
	"runtime"
	"runtime/debug"
	"strings"
	"unsafe"
)

// stacksLenMax is the room for the stacks of the goroutines that the start-up has left.
const stacksLenMax = 1 << 18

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
	sleeps, channels := 0, 0
	for _, entry := range allTimers.heap {
		if entry.timer.state&stopped != 0 || entry.timer.when == 0 {
			continue
		}
		if function, isFunction := entry.timer.arg.(func()); isFunction {
			if name := nameOf(*(**uintptr)(unsafe.Pointer(&function))); isOwn(name) {
				return name
			}
		}

		switch nameOf(entry.timer.run) {
		case "runtime.goroutineReady":
			sleeps++
		case "time.sendTime":
			channels++
		}
	}
	if sleeps+channels == 0 {
		return ""
	}
	return creatorOfWaiter(channels)
}

// creatorOfWaiter returns a function of the project whose goroutine sleeps, or must be waiting for one of the timers with channels.
// Such a timer is pending only while a goroutine waits for it.
func creatorOfWaiter(channels int) (creator string) {
	stacks := make([]byte, stacksLenMax)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		status, _, _ := strings.Cut(stack, "\n")
		_, name, _ := strings.Cut(stack, "\ncreated by ")
		name, _, _ = strings.Cut(name, " ")
		isReceiving := strings.Contains(status, "[chan receive") || strings.Contains(status, "[select]")

		switch {
		case isOwn(name) && strings.Contains(status, "[sleep"):
			return name
		case isOwn(name) && isReceiving:
			creator = name
		// Each sql.DB has a goroutine that waits without a timer.
		case isReceiving && name != "database/sql.OpenDB":
			channels--
		}
	}

	if channels <= 0 {
		return ""
	}
	return creator
}
