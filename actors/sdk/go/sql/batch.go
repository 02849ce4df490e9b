package sql

import (
	"context"
	"database/sql/driver"
	"fmt"

	batches "weft/internal/wit/weft_sql_batch_batches"
	types "weft/internal/wit/weft_sql_types"
	"weft/wit"
)

// Statement is one statement of a batch.
type Statement struct {
	Text string
	Args []any
	// ReturnsRows asks for the rows instead of the number of changed rows.
	ReturnsRows bool
}

// Outcome is the result of one statement of a batch. A field of a row is nil, bool, int64, float64, string or []byte.
type Outcome struct {
	Columns      []string
	Rows         [][]any
	RowsAffected int64
}

// BatchError names the statement at which a batch has failed.
type BatchError struct {
	Index int
	Err   error
}

func (e *BatchError) Error() string {
	return fmt.Sprintf("%v (at index %d of the batch)", e.Err, e.Index)
}

func (e *BatchError) Unwrap() error { return e.Err }

// Batch sends statements together, and runs them as one transaction.
func Batch(statements ...Statement) ([]Outcome, error) {
	return BatchContext(context.Background(), statements...)
}

// BatchContext is like [Batch], but the host cancels the batch at the deadline of ctx.
func BatchContext(ctx context.Context, statements ...Statement) ([]Outcome, error) {
	converted := make([]batches.Statement, len(statements))
	for index, own := range statements {
		params := make([]types.Value, len(own.Args))
		for at, arg := range own.Args {
			value, err := driver.DefaultParameterConverter.ConvertValue(arg)
			if err == nil {
				params[at], err = toParameter(value)
			}
			if err != nil {
				return nil, &BatchError{index, err}
			}
		}
		converted[index] = batches.Statement{Text: own.Text, Params: params, ReturnsRows: own.ReturnsRows}
	}
	if err := limit(ctx); err != nil {
		return nil, err
	}
	ran := batches.Run(converted)
	if ran.IsErr() {
		failure := ran.Err()
		_, err := unwrap(wit.Err[wit.Unit](failure.Cause))
		if index, ok := failure.Statement.Get(); ok {
			err = &BatchError{int(index), err}
		}
		return nil, err
	}
	outcomes := make([]Outcome, len(statements))
	for index, outcome := range ran.Ok() {
		outcomes[index] = fromOutcome(outcome)
	}
	return outcomes, nil
}

func fromOutcome(outcome batches.Outcome) Outcome {
	if outcome.Tag() == batches.OutcomeChanged {
		return Outcome{RowsAffected: int64(outcome.Changed())}
	}
	set := outcome.Rows()
	all := make([][]any, len(set.Rows))
	for at, row := range set.Rows {
		for _, field := range row {
			all[at] = append(all[at], fromField(field))
		}
	}
	return Outcome{Columns: set.Columns, Rows: all}
}
