// Package wit contains the generic types of WIT that generated bindings use.
package wit

import "fmt"

// The tags of [Option] and [Result], which are their discriminants in the canonical ABI.
const (
	OptionNone = 0
	OptionSome = 1
	ResultOk   = 0
	ResultErr  = 1
)

// Unit stands for a missing type, as in `result<_, string>`.
type Unit struct{}

// Option is WIT's `option<T>`. Its zero value is none.
type Option[T any] struct {
	value  T
	isSome bool
}

// Some returns an option with a value.
func Some[T any](value T) Option[T] { return Option[T]{value, true} }

// None returns an option without a value.
func None[T any]() Option[T] { return Option[T]{} }

// Get returns the value, and whether there is one.
func (o Option[T]) Get() (T, bool) { return o.value, o.isSome }

// Tag returns [OptionSome] or [OptionNone].
func (o Option[T]) Tag() uint8 {
	if o.isSome {
		return OptionSome
	}
	return OptionNone
}

// Some returns the value. It panics if there is none.
func (o Option[T]) Some() T {
	if !o.isSome {
		panic("the option has no value")
	}
	return o.value
}

// Result is WIT's `result<T, E>`.
type Result[T, E any] struct {
	value T
	err   E
	isErr bool
}

// Ok returns a successful result.
func Ok[T, E any](value T) Result[T, E] { return Result[T, E]{value: value} }

// Err returns a failed result.
func Err[T, E any](err E) Result[T, E] { return Result[T, E]{err: err, isErr: true} }

// IsErr reports whether the result is a failure.
func (r Result[T, E]) IsErr() bool { return r.isErr }

// Tag returns [ResultOk] or [ResultErr].
func (r Result[T, E]) Tag() uint8 {
	if r.isErr {
		return ResultErr
	}
	return ResultOk
}

// Ok returns the value. It panics if the result is a failure.
func (r Result[T, E]) Ok() T {
	if r.isErr {
		panic(fmt.Sprint("the result is an error: ", r.err))
	}
	return r.value
}

// Err returns the error. It panics if the result is a success.
func (r Result[T, E]) Err() E {
	if !r.isErr {
		panic("the result is not an error")
	}
	return r.err
}
