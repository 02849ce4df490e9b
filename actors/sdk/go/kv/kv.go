// Package kv reads and writes the key-value store that the actor's link `wasi:keyvalue` names.
package kv

import (
	"errors"
	"iter"
	"unicode/utf8"

	atomics "weft/internal/wit/wasi_keyvalue_atomics"
	store "weft/internal/wit/wasi_keyvalue_store"
	"weft/wit"
)

// Bucket is the name of a set of keys.
type Bucket string

// Default is the bucket for actors that need only one.
const Default Bucket = "default"

var (
	// ErrNotFound means that a key does not exist.
	ErrNotFound = errors.New("kv: the key does not exist")
	// ErrNoStore means that the actor has no link to a store with this bucket.
	ErrNoStore = errors.New("kv: no store is linked for this bucket")
	// ErrDenied means that the link does not allow the operation.
	ErrDenied = errors.New("kv: the link does not allow this operation")
)

func unwrap[T any](result wit.Result[T, store.Error]) (value T, err error) {
	if !result.IsErr() {
		return result.Ok(), nil
	}
	switch failure := result.Err(); failure.Tag() {
	case store.ErrorNoSuchStore:
		return value, ErrNoStore
	case store.ErrorAccessDenied:
		return value, ErrDenied
	default:
		return value, errors.New("kv: " + failure.Other())
	}
}

// call opens the bucket for one operation, because a handle does not outlive its invocation.
func call[T any](b Bucket, key string, operation func(*store.Bucket) wit.Result[T, store.Error]) (value T, err error) {
	if !utf8.ValidString(key) || !utf8.ValidString(string(b)) {
		return value, errors.New("kv: keys and the names of buckets must be valid UTF-8")
	}
	bucket, err := unwrap(store.Open(string(b)))
	if err != nil {
		return value, err
	}
	defer bucket.Drop()
	return unwrap(operation(bucket))
}

// Get returns the value of a key, or [ErrNotFound].
func (b Bucket) Get(key string) ([]byte, error) {
	found, err := call(b, key, func(b *store.Bucket) wit.Result[wit.Option[[]byte], store.Error] { return b.Get(key) })
	value, exists := found.Get()
	if err == nil && !exists {
		return nil, ErrNotFound
	}
	return value, err
}

// Set stores the value of a key.
func (b Bucket) Set(key string, value []byte) error {
	_, err := call(b, key, func(b *store.Bucket) wit.Result[wit.Unit, store.Error] { return b.Set(key, value) })
	return err
}

// Delete removes a key. It succeeds if the key does not exist.
func (b Bucket) Delete(key string) error {
	_, err := call(b, key, func(b *store.Bucket) wit.Result[wit.Unit, store.Error] { return b.Delete(key) })
	return err
}

// Increment atomically adds delta to a counter that starts at 0, and returns the new count.
func (b Bucket) Increment(key string, delta uint64) (uint64, error) {
	return call(b, key, func(b *store.Bucket) wit.Result[uint64, store.Error] { return atomics.Increment(b, key, delta) })
}

// Keys yields all keys of the bucket. An error is the last item.
func (b Bucket) Keys() iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var cursor wit.Option[uint64]
		for hasMore := true; hasMore; _, hasMore = cursor.Get() {
			page, err := call(b, "", func(b *store.Bucket) wit.Result[store.KeyResponse, store.Error] { return b.ListKeys(cursor) })
			if err != nil {
				yield("", err)
				return
			}
			for _, key := range page.Keys {
				if !yield(key, nil) {
					return
				}
			}
			cursor = page.Cursor
		}
	}
}
