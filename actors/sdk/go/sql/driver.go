// Package sql registers the driver "weft" for database/sql. The driver uses the database that the actor's link
// `weft:sql` names, so the data source name is empty:
//
//	import _ "weft/sql"
//	db, err := sql.Open("weft", "")
//
// Parameters are written $1, $2 and so on, for SQLite and for Postgres.
package sql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"

	database "weft/internal/wit/weft_sql_database"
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

func (c *connection) Ping(context.Context) error {
	_, err := statement{c, "SELECT 1"}.Query(nil)
	return err
}

// Begin is used for the default options. database/sql rejects other options, because the provider sets the isolation level.
func (c *connection) Begin() (_ driver.Tx, err error) {
	c.transaction, err = unwrap(database.Begin())
	return c, err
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

func (s statement) Exec(args []driver.Value) (driver.Result, error) {
	execute := database.Execute
	if s.connection.transaction != nil {
		execute = s.connection.transaction.Execute
	}
	changed, err := run(execute, s.text, args)
	return result(changed), err
}

func (s statement) Query(args []driver.Value) (driver.Rows, error) {
	query := database.Query
	if s.connection.transaction != nil {
		query = s.connection.transaction.Query
	}
	found, err := run(query, s.text, args)
	return &rows{found}, err
}

func run[T any](call func(string, []types.Value) wit.Result[T, types.Error], text string, args []driver.Value) (value T, err error) {
	params := make([]types.Value, len(args))
	for at, arg := range args {
		if params[at], err = toParameter(arg); err != nil {
			return value, err
		}
	}
	return unwrap(call(text, params))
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
