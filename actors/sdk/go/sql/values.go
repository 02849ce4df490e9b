package sql

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	types "weft/internal/wit/weft_sql_types"
	"weft/wit"
)

func toParameter(value driver.Value) (types.Value, error) {
	switch value := value.(type) {
	case nil:
		return types.MakeValueNull(), nil
	case bool:
		return types.MakeValueBoolean(value), nil
	case int64:
		return types.MakeValueInteger(value), nil
	case float64:
		return types.MakeValueReal(value), nil
	case string:
		if !utf8.ValidString(value) {
			return types.Value{}, errors.New("sql: a string parameter is not valid UTF-8: pass it as []byte")
		}
		return types.MakeValueText(value), nil
	case []byte:
		if value == nil {
			return types.MakeValueNull(), nil
		}
		return types.MakeValueBlob(value), nil
	case time.Time:
		// With a fixed length and zone, SQLite sorts these strings by time.
		return types.MakeValueText(value.UTC().Format("2006-01-02 15:04:05.000000Z07:00")), nil
	}
	return types.Value{}, fmt.Errorf("sql: a parameter has the unsupported type %T", value)
}

func fromField(field types.Value) driver.Value {
	switch field.Tag() {
	case types.ValueBoolean:
		return field.Boolean()
	case types.ValueInteger:
		return field.Integer()
	case types.ValueReal:
		return field.Real()
	case types.ValueText:
		return field.Text()
	case types.ValueBlob:
		return field.Blob()
	}
	return nil
}

// Time scans a timestamp or a date, which both databases return as text. A value without a zone is in UTC.
type Time struct{ time.Time }

// Scan implements [database/sql.Scanner].
func (t *Time) Scan(value any) (err error) {
	text, _ := value.(string)
	for _, layout := range []string{time.DateTime + "Z07:00", time.DateTime + "Z07", time.DateTime, time.RFC3339, time.DateOnly} {
		if t.Time, err = time.Parse(layout, text); err == nil {
			return nil
		}
	}
	return fmt.Errorf("sql: %v is not a timestamp", value)
}

// Value implements [driver.Valuer].
func (t Time) Value() (driver.Value, error) { return t.Time, nil }

// Error is a failure that the host or the database reported.
type Error struct {
	// Kind is the case of `error` in the WIT package weft:sql, such as "syntax", "constraint" or "busy".
	Kind string
	// Constraint is "unique", "not-null", "foreign-key", "check" or "other" if Kind is "constraint".
	Constraint string
	// Message is the database's own text, if there is one.
	Message string
}

func (e *Error) Error() string {
	if e.Message == "" {
		return "sql: " + e.Kind
	}
	return "sql: " + e.Kind + ": " + e.Message
}

// Is makes a timeout of the host match [context.DeadlineExceeded].
func (e *Error) Is(target error) bool {
	return target == context.DeadlineExceeded && e.Kind == "deadline-exceeded"
}

func unwrap[T any](result wit.Result[T, types.Error]) (value T, err error) {
	if !result.IsErr() {
		return result.Ok(), nil
	}
	switch failure := result.Err(); failure.Tag() {
	case types.ErrorSyntax:
		return value, &Error{Kind: "syntax", Message: failure.Syntax()}
	case types.ErrorConstraint:
		violation := failure.Constraint()
		kinds := []string{"unique", "not-null", "foreign-key", "check", "other"}
		return value, &Error{"constraint", kinds[violation.Kind], violation.Message}
	case types.ErrorBusy:
		return value, &Error{Kind: "busy"}
	case types.ErrorDeadlineExceeded:
		return value, &Error{Kind: "deadline-exceeded"}
	case types.ErrorTooLarge:
		return value, &Error{Kind: "too-large", Message: failure.TooLarge()}
	case types.ErrorDenied:
		return value, &Error{Kind: "denied", Message: failure.Denied()}
	case types.ErrorUnavailable:
		return value, &Error{Kind: "unavailable", Message: failure.Unavailable()}
	case types.ErrorMayHaveCommitted:
		return value, &Error{Kind: "may-have-committed"}
	default:
		return value, &Error{Kind: "other", Message: failure.Other()}
	}
}
