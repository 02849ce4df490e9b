// Package sql registers the driver "weft" for database/sql. The driver uses the database that the actor's link
// `weft:sql` names, so the data source name is empty:
//
//	import _ "weft/sql"
//	db, err := sql.Open("weft", "")
//
// Parameters are written $1, $2 and so on, for SQLite and for Postgres. The host cancels a statement at the deadline of its context.
package sql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"time"

	database "weft/internal/wit/weft_sql_database"
	timeouts "weft/internal/wit/weft_sql_timeout_timeouts"
	types "weft/internal/wit/weft_sql_types"
	"weft/wit"
)

func init() { sql.Register("weft", weftDriver{}) }

type weftDriver struct{}

func (weftDriver) Open(name string) (driver.Conn, error) {
	if name != "" {
		return nil, errors.New("sql: the data source name must be empty, because the actor's link chooses the database")
	}
	return &connection{}, nil
}

// connection holds no resource outside a transaction, because the host owns the real connections.
type connection struct{ transaction *database.Transaction }

func (c *connection) Close() error { return nil }

func (c *connection) Prepare(text string) (driver.Stmt, error) { return statement{c, text}, nil }

func (c *connection) Ping(ctx context.Context) error {
	_, err := statement{c, "SELECT 1"}.QueryContext(ctx, nil)
	return err
}

func (c *connection) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

// BeginTx makes the host roll the transaction back at the deadline of ctx.
func (c *connection) BeginTx(ctx context.Context, options driver.TxOptions) (_ driver.Tx, err error) {
	modes, err := modesOf(options)
	if err != nil {
		return nil, err
	}
	if err := limit(ctx); err != nil {
		return nil, err
	}
	c.transaction, err = unwrap(database.Begin())
	if err == nil && modes != "" {
		if _, err = unwrap(c.transaction.Execute("SET TRANSACTION"+modes, nil)); err != nil {
			_ = c.Rollback()
		}
	}
	return c, orDeadline(ctx, err)
}

// modesOf returns the words that follow SET TRANSACTION.
func modesOf(options driver.TxOptions) (modes string, err error) {
	switch level := sql.IsolationLevel(options.Isolation); level {
	case sql.LevelDefault:
	case sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable:
		modes = " ISOLATION LEVEL " + level.String()
	default:
		return "", errors.New("sql: the database has no isolation level " + level.String())
	}
	if options.ReadOnly {
		modes += " READ ONLY"
	}
	return modes, nil
}

// limit passes the deadline of ctx to the host for the next operation, because no timer fires while a statement runs.
func limit(ctx context.Context) error {
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline || ctx.Err() != nil {
		return ctx.Err()
	}
	left := time.Until(deadline)
	if left <= 0 {
		return context.DeadlineExceeded
	}
	timeouts.SetNext(uint64(left.Milliseconds()) + 1)
	return nil
}

// orDeadline reports a wait for a lock that has lasted until the deadline of ctx like any other timeout.
func orDeadline(ctx context.Context, err error) error {
	var failure *Error
	deadline, hasDeadline := ctx.Deadline()
	if errors.As(err, &failure) && failure.Kind == "busy" && hasDeadline && time.Until(deadline) <= 0 {
		return &Error{Kind: "deadline-exceeded"}
	}
	return err
}

func (c *connection) Commit() error { return c.end(database.TransactionCommit) }

func (c *connection) Rollback() error { return c.end(database.TransactionRollback) }

func (c *connection) end(how func(*database.Transaction) wit.Result[wit.Unit, types.Error]) error {
	_, err := unwrap(how(c.transaction))
	c.transaction = nil
	return err
}

type statement struct {
	connection *connection
	text       string
}

func (statement) Close() error { return nil }

// NumInput leaves the check of the parameters to the database.
func (statement) NumInput() int { return -1 }

// Exec exists for the interface [driver.Stmt]. database/sql calls ExecContext instead.
func (statement) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }

// Query exists for the interface [driver.Stmt]. database/sql calls QueryContext instead.
func (statement) Query([]driver.Value) (driver.Rows, error) { return nil, errors.ErrUnsupported }

func (s statement) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	execute := database.Execute
	if s.connection.transaction != nil {
		execute = s.connection.transaction.Execute
	}
	changed, err := run(ctx, execute, s.text, args)
	return result(changed), err
}

func (s statement) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	query := database.Query
	if s.connection.transaction != nil {
		query = s.connection.transaction.Query
	}
	found, err := run(ctx, query, s.text, args)
	return &rows{found}, err
}

func run[T any](ctx context.Context, call func(string, []types.Value) wit.Result[T, types.Error], text string, args []driver.NamedValue) (value T, err error) {
	params := make([]types.Value, len(args))
	for at, arg := range args {
		if arg.Name != "" {
			return value, errors.New("sql: parameters have no names: write them as $1, $2 and so on")
		}
		if params[at], err = toParameter(arg.Value); err != nil {
			return value, err
		}
	}
	if err := limit(ctx); err != nil {
		return value, err
	}
	value, err = unwrap(call(text, params))
	return value, orDeadline(ctx, err)
}

type result uint64

func (r result) RowsAffected() (int64, error) { return int64(r), nil }

func (result) LastInsertId() (int64, error) {
	return 0, errors.New("sql: LastInsertId is not supported: use QueryRow with INSERT ... RETURNING")
}

type rows struct{ set types.ResultSet }

func (r *rows) Columns() []string { return r.set.Columns }

func (r *rows) Close() error { return nil }

func (r *rows) Next(row []driver.Value) error {
	if len(r.set.Rows) == 0 {
		return io.EOF
	}
	for at, field := range r.set.Rows[0] {
		row[at] = fromField(field)
	}
	r.set.Rows = r.set.Rows[1:]
	return nil
}
