// This actor uses each part of the SDK for Go. tests/it/project/languages.rs checks its responses.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	callee "weft/actors/api/app_shop_short_codes"
	"weft/kv"
	weftsql "weft/sql"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func usePostgres(w http.ResponseWriter, r *http.Request) {
	transaction := must(weftsql.OpenPostgres().BeginTx(r.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead}))
	must(transaction.Exec("CREATE TABLE seats (id int PRIMARY KEY)"))
	must(transaction.Exec("SAVEPOINT a"))
	_, err := transaction.Exec("INSERT INTO seats VALUES (1), (1)")
	var server *weftsql.ServerError
	errors.As(err, &server)
	must(transaction.Exec("ROLLBACK TO a"))

	var level, texts, blobs string
	const shown = "SELECT current_setting('transaction_isolation'), $1::text[]::text, $2::bytea[]::text"
	check(transaction.QueryRow(shown, []any{`a,"\`, nil, "NULL", 7}, [][]byte{{0, 255}}).Scan(&level, &texts, &blobs))
	fmt.Fprintf(w, "%s %s %s %s %s", server.Code, server.Detail, level, texts, blobs)

	var (
		words   weftsql.Array[*string]
		numbers weftsql.Array[int]
		moment  time.Time
		others  [4]any
	)
	const typed = `SELECT $1::text[], '{1,2}'::int[], timestamptz '2024-02-29 10:00:00.5+01', 9007199254740993, 5::float8, '\x00ff'::bytea, 1.50`
	check(transaction.QueryRow(typed, texts).Scan(&words, &numbers, &moment, &others[0], &others[1], &others[2], &others[3]))
	got := fmt.Sprintf("%q %v %q %v %v %#v", *words[0], words[1], *words[2], numbers, moment, others)
	if got != `"a,\"\\" <nil> "NULL" [1 2] 2024-02-29 09:00:00.5 +0000 UTC [4]interface {}{9007199254740993, 5, []uint8{0x0, 0xff}, "1.50"}` {
		panic(got)
	}
	if transaction.QueryRow("SELECT '{NULL}'::int[]").Scan(&numbers) == nil {
		panic("NULL has become a number")
	}
}

func main() {
	db, token := must(sql.Open("weft", "")), os.Getenv("TOKEN")
	fmt.Println("main ran")
	http.HandleFunc("/echo", func(w http.ResponseWriter, r *http.Request) {
		body := must(io.ReadAll(r.Body))
		w.Header().Set("X-Seen", r.Method+" "+r.Header.Get("X-Test")+" "+r.URL.Query().Get("q"))
		w.WriteHeader(http.StatusCreated)
		must(w.Write(body))
	})
	http.HandleFunc("/kv", func(w http.ResponseWriter, _ *http.Request) {
		check(kv.Default.Set("gone", nil))
		check(kv.Default.Delete("gone"))
		check(kv.Default.Set("word", []byte("é")))
		var keys []string
		count := must(kv.Default.Increment("count", 2))
		for key, err := range kv.Default.Keys() {
			keys = append(keys, must(key, err))
		}
		_, err := kv.Default.Get("gone")
		fmt.Fprintf(w, "%s %d %d %t", must(kv.Default.Get("word")), count, len(slices.Compact(keys)), errors.Is(err, kv.ErrNotFound))
	})
	http.HandleFunc("/sql", func(w http.ResponseWriter, _ *http.Request) {
		for _, end := range []func(*sql.Tx) error{(*sql.Tx).Rollback, (*sql.Tx).Commit} {
			transaction := must(db.Begin())
			must(transaction.Exec("INSERT INTO visits (path) VALUES ($1)", "it's"))
			check(end(transaction))
		}
		update := weftsql.Statement{Text: "UPDATE visits SET path = $1", Args: []any{"it's"}}
		outcomes := must(weftsql.Batch(update, weftsql.Statement{Text: "SELECT $1", Args: []any{5}, ReturnsRows: true}))
		_, failed := weftsql.Batch(weftsql.Statement{Text: "DELETE FROM visits"}, weftsql.Statement{Text: "SELECT missing"})
		if outcomes[0].RowsAffected != 1 || outcomes[1].Rows[0][0] != int64(5) || failed.(*weftsql.BatchError).Index != 1 {
			panic("the batches have wrong outcomes")
		}
		var path string
		var count int
		var half float64
		var nothing sql.NullString
		check(db.QueryRow("SELECT max(path), count(*), $1 / 2, NULL FROM visits", 5.0).Scan(&path, &count, &half, &nothing))
		_, err := db.Query("SELECT * FROM nowhere")
		fmt.Fprintf(w, "%s %d %.1f %t %s", path, count, half, !nothing.Valid, err)
	})
	http.HandleFunc("/postgres", usePostgres)
	http.HandleFunc("/deadline", func(w http.ResponseWriter, _ *http.Request) {
		const endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"
		soon := func() context.Context {
			ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
			time.AfterFunc(time.Minute, cancel)
			return ctx
		}
		_, alone := db.QueryContext(soon(), endless)
		_, batched := weftsql.BatchContext(soon(), weftsql.Statement{Text: endless})
		transaction := must(db.Begin())
		must(transaction.Exec("INSERT INTO visits (path) VALUES ('lost')"))
		_, within := transaction.ExecContext(soon(), endless)
		for _, err := range []error{alone, batched, within} {
			fmt.Fprint(w, errors.Is(err, context.DeadlineExceeded), " ")
		}
		fmt.Fprint(w, transaction.Commit() != nil, " ", must(must(db.Exec("DELETE FROM visits WHERE path = 'lost'")).RowsAffected()))
	})
	http.HandleFunc("/fetch", func(w http.ResponseWriter, r *http.Request) {
		response, err := http.Post(r.URL.Query().Get("q"), "text/plain", strings.NewReader("sent"))
		if err != nil {
			fmt.Fprint(w, err)
			return
		}
		defer response.Body.Close()
		fmt.Fprintf(w, "%d %s", response.StatusCode, must(io.ReadAll(response.Body)))
	})
	http.HandleFunc("/call", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, callee.Greet("Zoë").Ok()) })
	http.HandleFunc("/random", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, rand.Uint64()) })
	http.HandleFunc("/crash", func(http.ResponseWriter, *http.Request) { panic("the reason for the crash") })
	http.HandleFunc("/special", func(w http.ResponseWriter, _ *http.Request) {
		done := make(chan string)
		time.AfterFunc(time.Millisecond, func() { done <- "goroutine" })
		fmt.Fprintf(w, "%s %q %s", <-done, token, os.Getenv("TOKEN"))
	})
}
