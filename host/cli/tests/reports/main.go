// The actor in Go for the suite in tests/it/project/reports.rs.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"time"

	"weft/wit"
)

// Charge implements the interface charges.
func Charge(card string) wit.Result[uint32, string] {
	if card == "declined" {
		return wit.Err[uint32](card)
	}
	panic("no card " + card) // charge fails here
}

// Count implements the interface charges.
func Count(card string) uint32 {
	panic("no card " + card) // count fails here
}

func main() {
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		text := string(body)
		switch r.URL.Path {
		case "/log":
			slog.Debug("detail")
			slog.Info("routine " + text)
			slog.Warn("unusual")
			slog.With("order", 7).Error("wrong ledger", "paid", true)
		case "/print":
			fmt.Fprintln(os.Stderr, text)
		case "/crash":
			panic("no card " + text) // the request fails here
		case "/wait":
			ctx, cancel := context.WithTimeout(r.Context(), 200*time.Millisecond)
			defer cancel()
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, text, nil)
			if _, err := http.DefaultClient.Do(request); errors.Is(err, context.DeadlineExceeded) {
				fmt.Fprint(w, "timeout")
				return
			}
		}
		fmt.Fprint(w, "done")
	})
}
