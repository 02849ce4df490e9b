// Package logs makes the default logger of log/slog send its records to the host. The build imports it if the actor uses log/slog.
package logs

import (
	"bytes"
	"log/slog"
	"strings"

	"weft/internal/report"
)

func init() {
	// SetDefault also redirects the package log, whose lines the host would otherwise log as warnings.
	slog.SetLogLoggerLevel(slog.LevelWarn)
	slog.SetDefault(slog.New(Handler()))
}

// Handler returns a handler that sends records of all levels to the host, which has the filter.
func Handler() slog.Handler {
	options := &slog.HandlerOptions{Level: slog.Level(-1 << 30), ReplaceAttr: reportField}
	return slog.NewJSONHandler(sender{}, options).WithGroup("fields")
}

// reportField gives the standard fields of a record the names and values of a report.
func reportField(groups []string, field slog.Attr) slog.Attr {
	if len(groups) > 0 {
		return field
	}
	switch field.Key {
	case slog.MessageKey:
		return slog.Attr{Key: "message", Value: field.Value}
	case slog.LevelKey:
		// A custom level has a name such as WARN+2.
		name := field.Value.String()
		if end := strings.IndexAny(name, "+-"); end > 0 {
			name = name[:end]
		}
		return slog.String("level", name)
	}
	return slog.Attr{}
}

// sender gets one whole record in each write.
type sender struct{}

func (sender) Write(line []byte) (int, error) {
	report.Send(string(bytes.TrimSpace(line)))
	return len(line), nil
}
