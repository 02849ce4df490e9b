package sql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"strings"

	jsonrows "weft/internal/wit/weft_sql_batch_json_rows"
	servererrors "weft/internal/wit/weft_sql_errors_server_errors"
	types "weft/internal/wit/weft_sql_types"
	"weft/wit"
)

// OpenPostgres returns the database of the actor's link, with the types and the errors of Postgres. A slice is sent as an array,
// timestamps and dates are [time.Time], and an error of the server is a [*ServerError].
func OpenPostgres() *sql.DB { return sql.OpenDB(postgresConnector{}) }

// ServerError has the fields with which Postgres has rejected a statement. They can quote the values of rows.
type ServerError struct {
	// Code is the SQLSTATE, such as "23505".
	Code                              string
	Message, Detail, Hint             string
	Schema, Table, Column, Constraint string

	cause *Error
}

func (e *ServerError) Error() string { return e.cause.Error() + " (SQLSTATE " + e.Code + ")" }

// SQLState returns Code. Libraries know this method from other drivers for Postgres.
func (e *ServerError) SQLState() string { return e.Code }

// Unwrap returns the [*Error] of the host.
func (e *ServerError) Unwrap() error { return e.cause }

// described adds the server's fields to the error of the last statement.
func described(err error) error {
	// The server may have described an earlier attempt.
	var cause *Error
	if !errors.As(err, &cause) || cause.Kind == "unavailable" || cause.Kind == "may-have-committed" {
		return err
	}
	server, isKnown := servererrors.LastFailure(0).Get()
	if !isKnown {
		return err
	}

	text := func(field wit.Option[string]) string {
		value, _ := field.Get()
		return value
	}
	return &ServerError{
		Code: server.Code, Message: server.Message, Detail: text(server.Detail), Hint: text(server.Hint),
		Schema: text(server.Schema), Table: text(server.Table), Column: text(server.Column), Constraint: text(server.Constraint),
		cause: cause,
	}
}

type postgresConnector struct{}

func (postgresConnector) Driver() driver.Driver { return weftDriver{} }

func (postgresConnector) Connect(context.Context) (driver.Conn, error) {
	return postgresConnection{&connection{}}, nil
}

type postgresConnection struct{ *connection }

func (c postgresConnection) Prepare(text string) (driver.Stmt, error) {
	return postgresStatement{statement{c.connection, text}}, nil
}

func (c postgresConnection) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	_, err := c.connection.BeginTx(ctx, options)
	return c, err
}

func (c postgresConnection) Commit() error { return described(c.connection.Commit()) }

// CheckNamedValue converts a slice to an array, and leaves other parameters to database/sql.
func (postgresConnection) CheckNamedValue(arg *driver.NamedValue) (err error) {
	if !isList(arg.Value) {
		return driver.ErrSkip
	}
	arg.Value, err = arrayOf(arg.Value)
	return err
}

type postgresStatement struct{ statement }

func (s postgresStatement) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	changed, err := s.statement.ExecContext(ctx, args)
	return changed, described(err)
}

func (s postgresStatement) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	query := func(text string, params []types.Value) wit.Result[jsonrows.Outcomes, types.Error] {
		if within := s.connection.transaction; within != nil {
			return jsonrows.QueryWithin(within, text, params, false)
		}
		return jsonrows.Query(text, params, false)
	}

	outcomes, err := run(ctx, query, s.text, args)
	if err != nil {
		return nil, described(err)
	}
	return typedRowsOf(outcomes)
}

// typedRows is a result in the format of the WIT interface weft:sql-batch/json-rows.
type typedRows struct {
	Names []string `json:"columns"`
	Types []string `json:"types"`
	Rows  [][]any  `json:"rows"`
	// Each element has the row, the column, the kind and the value of a field that JSON cannot hold.
	Exact [][4]any `json:"exact"`
}

func typedRowsOf(outcomes jsonrows.Outcomes) (*typedRows, error) {
	var all [1]typedRows
	decoder := json.NewDecoder(strings.NewReader(outcomes.Json))
	decoder.UseNumber()
	if err := decoder.Decode(&all); err != nil {
		return nil, err
	}
	found := &all[0]
	if len(found.Types) != len(found.Names) {
		return nil, errors.New("sql: the statement has run, but its columns have no types: OpenPostgres needs the backend `postgres`")
	}

	index := func(number any) int {
		at, _ := strconv.Atoi(string(number.(json.Number)))
		return at
	}
	for _, exact := range found.Exact {
		field := &found.Rows[index(exact[0])][index(exact[1])]
		if span, isBlob := exact[3].([]any); isBlob {
			*field = append([]byte{}, outcomes.Blobs[index(span[0]):index(span[1])]...)
		} else {
			*field = json.Number(exact[3].(string))
		}
	}
	return found, nil
}

func (r *typedRows) Columns() []string { return r.Names }

func (r *typedRows) ColumnTypeDatabaseTypeName(at int) string { return strings.ToUpper(r.Types[at]) }

func (r *typedRows) Close() error { return nil }

func (r *typedRows) Next(row []driver.Value) (err error) {
	if len(r.Rows) == 0 {
		return io.EOF
	}
	for at, field := range r.Rows[0] {
		if row[at], err = typed(field, r.Types[at]); err != nil {
			return err
		}
	}
	r.Rows = r.Rows[1:]
	return nil
}

// typed converts a field to the type that other drivers have for its column. A time such as `infinity` stays a string.
func typed(field any, ofColumn string) (driver.Value, error) {
	switch field := field.(type) {
	case json.Number:
		if integer, err := field.Int64(); err == nil && !strings.HasPrefix(ofColumn, "float") {
			return integer, nil
		}
		return field.Float64()
	case string:
		var moment Time
		if ofColumn == "json" || ofColumn == "jsonb" {
			return []byte(field), nil
		}
		if (ofColumn == "date" || strings.HasPrefix(ofColumn, "timestamp")) && moment.Scan(field) == nil {
			return moment.UTC(), nil
		}
	}
	return field, nil
}
