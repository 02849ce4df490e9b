// Package runtime provides the handles and the allocations of the canonical ABI to generated bindings.
package runtime

import (
	"runtime"
	"unsafe"
)

// Handle is the number of a resource. It is 0 after the resource was dropped or given away.
type Handle struct{ number int32 }

// MakeHandle wraps the number of a resource.
func MakeHandle(number int32) *Handle { return &Handle{number} }

// Use returns the number for a call that borrows the resource.
func (h *Handle) Use() int32 {
	if h.number == 0 {
		panic("a resource is used after it was dropped or given away")
	}
	return h.number
}

// Take returns the number for a call that takes the resource.
func (h *Handle) Take() int32 {
	h.Use()
	return h.TakeOrNil()
}

// TakeOrNil is like [Handle.Take], but returns 0 if the resource is gone.
func (h *Handle) TakeOrNil() (number int32) {
	number, h.number = h.number, 0
	return number
}

// Set puts a resource back into the handle.
func (h *Handle) Set(number int32) { h.number = number }

// Allocate returns zeroed memory that stays valid until pinner is unpinned. It is aligned for every type of WIT.
func Allocate(pinner *runtime.Pinner, size, _ uintptr) unsafe.Pointer {
	if size == 0 {
		return unsafe.Pointer(&early)
	}
	memory := unsafe.Pointer(unsafe.SliceData(make([]uint64, (size+7)/8)))
	pinner.Pin(memory)
	return memory
}

var (
	// received keeps the memory that the host has filled, until the bindings have their own references to it.
	received runtime.Pinner
	// early serves the adapter for WASI preview 1, which allocates its stack and its state before Go's heap exists.
	early     [(128<<10)/8 + 8]uint64
	earlyUsed uintptr
	hasHeap   bool
)

func init() { hasHeap = true }

// Unpin releases the memory that the host has filled.
func Unpin() { received.Unpin() }

//go:linkname procPin runtime.procPin
func procPin() int

//go:linkname procUnpin runtime.procUnpin
func procUnpin()

//go:wasmimport wasi_snapshot_preview1 adapter_monotonic_clock_set_paused
func pauseClock(isPaused bool)

// realloc provides the memory for the strings and lists that the host passes in.
//
//go:wasmexport cabi_realloc
func realloc(old unsafe.Pointer, oldSize, align, size uintptr) unsafe.Pointer {
	if old != nil && size <= oldSize {
		return old
	}
	if !hasHeap {
		block := early[earlyUsed:][:(size+7)/8]
		earlyUsed += uintptr(len(block))
		return unsafe.Pointer(unsafe.SliceData(block))
	}
	// Calling the host from this function is a trap, and the garbage collector reads the clock. Pinning keeps a
	// collection from starting, and a paused clock returns its last value.
	procPin()
	pauseClock(true)
	memory := Allocate(&received, size, align)
	if old != nil {
		copy(unsafe.Slice((*byte)(memory), size), unsafe.Slice((*byte)(old), oldSize))
	}
	pauseClock(false)
	procUnpin()
	return memory
}
