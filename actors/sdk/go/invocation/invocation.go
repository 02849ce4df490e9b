// Package invocation prepares Go's runtime for an invocation. Only generated code calls it.
//
// All instances start from the memory that the start-up has left, which contains the state of the random number generator.
package invocation

import (
	"syscall"
	"unsafe"

	"weft/internal/report"
)

// generator has the layout of runtime.globalRand, from which the runtime seeds the generator of each thread. Go has no
// public way to reseed math/rand/v2 or the order of maps.
//
//go:linkname generator runtime.globalRand
var generator struct {
	lock     uintptr
	seed     [32]byte
	state    [38]uint64
	isSeeded bool
}

//go:linkname seedState internal/chacha8rand.(*State).Init
func seedState(state unsafe.Pointer, seed [32]byte)

//go:linkname seedThread runtime.mrandinit
func seedThread(thread unsafe.Pointer)

//go:linkname acquireThread runtime.acquirem
func acquireThread() unsafe.Pointer

//go:linkname releaseThread runtime.releasem
func releaseThread(thread unsafe.Pointer)

//go:linkname random runtime.rand
func random() uint64

func reseed(seed [32]byte) {
	thread := acquireThread()
	seedState(unsafe.Pointer(&generator.state), seed)
	seedThread(thread)
	releaseThread(thread)
}

func reseedRandomly() {
	var seed [32]byte
	if err := syscall.RandomGet(seed[:]); err != nil {
		panic(err)
	}
	reseed(seed)
}

// init checks that reseeding works with this version of Go, so that a change of its internals fails the deploy.
func init() {
	first := func(seed byte) uint64 {
		reseed([32]byte{seed})
		return random()
	}
	one := first(1)
	if !generator.isSeeded || one == first(2) || one != first(1) {
		panic("this version of weft cannot reseed the random numbers of this version of Go: upgrade weft, or use Go 1.26")
	}
	reseedRandomly()

	// The runtime and this function have each taken one seed, and Begin replaces both.
	report.SendToWeft(`{"start-up":{"seed-bytes":64}}`)
}

// Begin gives the invocation its own random numbers.
func Begin() {
	reseedRandomly()
	isRunning = true
}
