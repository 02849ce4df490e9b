package invocation

import (
	"fmt"
	"os"
	"runtime"
	"strings"

	"weft/internal/report"
)

// causeLenMax is the most characters of a cause that the host shows.
const causeLenMax = 400

// Crash reports the value of a panic, and ends the invocation. Call it from the deferred function that has recovered the value.
func Crash(value any) {
	kind, message := "panic", fmt.Sprint(value)
	if _, isText := value.(string); !isText {
		kind = fmt.Sprintf("panic(%T)", value)
	}
	place, stack := "null", ""
	for _, frame := range framesOfPanic() {
		stack += fmt.Sprintf("\n    at %s (%s:%d)", frame.Function, frame.File, frame.Line)
		if place == "null" && isOwnCode(frame) {
			place = report.Quote(fmt.Sprint(frame.File, ":", frame.Line))
		}
	}
	cause := report.Quote(fmt.Sprintf("%.*s", causeLenMax, message))
	report.Send(fmt.Sprintf(`{"exception":{"type":%s,"message":%s,"place":%s,"uncaught":true}}`, report.Quote(kind), cause, place))
	report.Send(fmt.Sprintf(`{"level":"error","message":%s}`, report.Quote(kind+": "+message+stack)))
	os.Exit(2)
}

// framesOfPanic returns the stack from the function that has panicked, without the runtime and the generated exports.
func framesOfPanic() (found []runtime.Frame) {
	addresses := make([]uintptr, 64)
	// The skipped frames are runtime.Callers, this function, Crash and the deferred function.
	frames := runtime.CallersFrames(addresses[:runtime.Callers(4, addresses)])
	for hasMore := true; hasMore; {
		var frame runtime.Frame
		frame, hasMore = frames.Next()
		isGenerated := strings.HasSuffix(frame.File, "weft.go") || strings.HasSuffix(frame.File, "weft_exports.go")
		if !isGenerated && !strings.HasPrefix(frame.Function, "runtime.") && strings.HasSuffix(frame.File, ".go") {
			found = append(found, frame)
		}
	}
	return found
}

// isOwnCode reports whether a frame belongs to the actor's module, by the path that -trimpath gives to its file.
func isOwnCode(frame runtime.Frame) bool {
	return strings.HasPrefix(frame.Function, "main.") || Module != "" && strings.HasPrefix(frame.File, Module+"/")
}

// Module is the path of the actor's module. The linker sets it.
var Module string
