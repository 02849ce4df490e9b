package web

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	types "weft/internal/wit/wasi_http_types"
	streams "weft/internal/wit/wasi_io_streams"
	"weft/wit"
)

// methods is in the order of the cases of wasi:http's `method`.
var methods = []string{"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"}

func toHeader(fields *types.Fields) http.Header {
	defer fields.Drop()
	header := http.Header{}
	for _, field := range fields.Entries() {
		header.Add(field.F0, string(field.F1))
	}
	return header
}

// toFields leaves out the headers that describe the connection, because the host sets them.
func toFields(header http.Header) (*types.Fields, error) {
	fields := types.MakeFields()
	for name, values := range header {
		for _, value := range values {
			added := fields.Append(name, []byte(value))
			if added.IsErr() && added.Err().Tag() != types.HeaderErrorForbidden {
				fields.Drop()
				return nil, fmt.Errorf("the header %q has an invalid name or value", name)
			}
		}
	}
	return fields, nil
}

// contentLength returns -1 if the length is unknown.
func contentLength(header http.Header) int64 {
	length, err := strconv.ParseInt(header.Get("Content-Length"), 10, 64)
	if err != nil {
		return -1
	}
	return length
}

// bodyReader reads the body of a request or of a response.
type bodyReader struct {
	body   *types.IncomingBody
	stream *streams.InputStream
	// buffered holds the rest of the last piece. The pieces are large, because each read is a call of the host.
	buffered []byte
	// deadline ends a body that keeps arriving slowly. The host ends a body that stalls.
	deadline time.Time
	// ctx is the context of an outgoing request.
	ctx context.Context
}

func newBodyReader(body *types.IncomingBody) *bodyReader {
	return &bodyReader{body: body, stream: body.Stream().Ok()}
}

func (r *bodyReader) Read(to []byte) (int, error) {
	if r.stream == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	for len(r.buffered) == 0 && len(to) > 0 {
		if !r.deadline.IsZero() && time.Now().After(r.deadline) {
			return 0, context.DeadlineExceeded
		}
		if r.ctx != nil && r.ctx.Done() != nil {
			if err := await(r.ctx, r.stream.Subscribe()); err != nil {
				return 0, err
			}
		}
		piece := r.stream.BlockingRead(64 << 10)
		if piece.IsErr() {
			return 0, streamError(piece.Err(), io.EOF)
		}
		r.buffered = piece.Ok()
	}
	count := copy(to, r.buffered)
	r.buffered = r.buffered[count:]
	return count, nil
}

func (r *bodyReader) Close() error {
	if r.stream != nil {
		r.stream.Drop()
		r.body.Drop()
		r.stream = nil
	}
	return nil
}

func streamError(failure streams.StreamError, closed error) error {
	if failure.Tag() == streams.StreamErrorClosed {
		return closed
	}
	cause := failure.LastOperationFailed()
	defer cause.Drop()
	if code, hasCode := types.HttpErrorCode(cause).Get(); hasCode && errors.Is(requestError(code), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return fmt.Errorf("%w: %s", io.ErrUnexpectedEOF, cause.ToDebugString())
}

// bodyWriter writes the body of a request or of a response.
type bodyWriter struct {
	body   *types.OutgoingBody
	stream *streams.OutputStream
}

func newBodyWriter(body *types.OutgoingBody) *bodyWriter { return &bodyWriter{body, body.Write().Ok()} }

func (w *bodyWriter) Write(data []byte) (written int, _ error) {
	// 4,096 bytes is the most that this function of WASI accepts.
	for piece := range slices.Chunk(data, 4096) {
		if result := w.stream.BlockingWriteAndFlush(piece); result.IsErr() {
			return written, streamError(result.Err(), io.ErrClosedPipe)
		}
		written += len(piece)
	}
	return written, nil
}

// finish marks the body as complete.
func (w *bodyWriter) finish() error {
	w.stream.Drop()
	if types.OutgoingBodyFinish(w.body, wit.None[*types.Fields]()).IsErr() {
		return errors.New("the length of the body differs from its Content-Length")
	}
	return nil
}

// abort makes the receiver see an incomplete body.
func (w *bodyWriter) abort() {
	w.stream.Drop()
	w.body.Drop()
}
