// Package report sends log records and failures to the host, in the format that Weft's manual calls reports.
package report

import (
	"fmt"

	stderr "weft/internal/wit/wasi_cli_stderr"
)

// writeLenMax is the most bytes that WASI allows in a blocking write.
const writeLenMax = 4096

// Send writes one report. A failure to write the log can be reported nowhere.
func Send(json string) {
	stream := stderr.GetStderr()
	defer stream.Drop()
	// This call is the mark of a report.
	stream.WriteZeroes(0)
	for rest := []byte(json + "\n"); len(rest) > 0; {
		count := min(len(rest), writeLenMax)
		stream.BlockingWriteAndFlush(rest[:count])
		rest = rest[count:]
	}
}

// hostWithRoutes is the result of check-write by which a host says that it reads reports of routes.
const hostWithRoutes = 65539

// SendToWeft writes a report that has no message, unless the host would only log it.
func SendToWeft(json string) {
	stream := stderr.GetStderr()
	room := stream.CheckWrite()
	stream.Drop()
	if !room.IsErr() && room.Ok() == hostWithRoutes {
		Send(json)
	}
}

// Route reports the route that has matched a request.
func Route(route string) { SendToWeft(`{"route":` + Quote(route) + `}`) }

// Quote returns text as a string of JSON. The package encoding/json would make every component larger.
func Quote(text string) string {
	quoted := []byte{'"'}
	for _, char := range text {
		if char < ' ' || char == '"' || char == '\\' {
			quoted = fmt.Appendf(quoted, `\u%04x`, char)
		} else {
			quoted = append(quoted, string(char)...)
		}
	}
	return string(append(quoted, '"'))
}
