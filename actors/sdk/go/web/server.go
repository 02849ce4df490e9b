// Package web connects net/http to the host. Requests go to [http.DefaultServeMux], unless [Serve] names another
// handler. Importing this package also makes [http.Get] and every client without a transport use [Transport].
package web

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"weft/internal/report"
	types "weft/internal/wit/wasi_http_types"
	"weft/wit"
)

// bufferLen is the size up to which a response is sent in one piece, with a Content-Length.
const bufferLen = 32 << 10

var handler http.Handler = http.DefaultServeMux

// Serve makes h the handler of all requests. It takes the place of ListenAndServe in main, and returns at once.
func Serve(h http.Handler) { handler = h }

// Respond handles one request. Only generated code calls it.
func Respond(requestHandle, responseHandle int32) {
	incoming := types.IncomingRequestFromOwnHandle(requestHandle)
	defer incoming.Drop()
	body := newBodyReader(incoming.Consume().Ok())
	defer body.Close()
	writer := &responseWriter{header: http.Header{}, to: types.ResponseOutparamFromOwnHandle(responseHandle)}
	if request, err := toRequest(incoming); err != nil {
		http.Error(writer, "the path of the request is not valid", http.StatusBadRequest)
	} else {
		ctx := beginContext()
		defer ctx.end()
		request.Body, writer.isHead = body, request.Method == http.MethodHead
		writer.request = request.WithContext(ctx)
		// A handler that panics has a route too.
		defer writer.reportRoute()
		handler.ServeHTTP(writer, writer.request)
	}
	writer.finish()
}

func toRequest(incoming *types.IncomingRequest) (*http.Request, error) {
	target, _ := incoming.PathWithQuery().Get()
	parsed, err := url.ParseRequestURI(target)
	if err != nil {
		return nil, err
	}
	request := &http.Request{URL: parsed, RequestURI: target, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1}
	if method := incoming.Method(); method.Tag() == types.MethodOther {
		request.Method = method.Other()
	} else {
		request.Method = methods[method.Tag()]
	}
	request.Host, _ = incoming.Authority().Get()
	request.Header = toHeader(incoming.Headers())
	request.ContentLength = contentLength(request.Header)
	// The host does not say whether a request has a body, but these methods define none.
	if request.ContentLength < 0 && (request.Method == http.MethodGet || request.Method == http.MethodHead) {
		request.ContentLength = 0
	}
	// The host appends the address of its own client to this header.
	if forwarded := request.Header.Values("X-Forwarded-For"); len(forwarded) > 0 {
		last := forwarded[len(forwarded)-1]
		request.RemoteAddr = net.JoinHostPort(strings.TrimSpace(last[strings.LastIndexByte(last, ',')+1:]), "0")
	}
	return request, nil
}

type responseWriter struct {
	to     *types.ResponseOutparam
	isHead bool
	// request is nil once its route has been reported.
	request *http.Request
	header  http.Header
	// status is 0 until WriteHeader, which also copies the header to final.
	status   int
	final    http.Header
	buffered []byte
	// body is nil until the header is sent.
	body *bodyWriter
}

func (w *responseWriter) Header() http.Header { return w.header }

// WriteHeader ignores informational responses, because wasi:http cannot send them.
func (w *responseWriter) WriteHeader(status int) {
	if status < 100 || status > 999 {
		panic(fmt.Sprint("invalid WriteHeader code ", status))
	}
	if w.status == 0 && status >= 200 {
		w.status, w.final = status, w.header.Clone()
	}
}

func (w *responseWriter) allowsBody() bool {
	return w.status != http.StatusNoContent && w.status != http.StatusNotModified
}

func (w *responseWriter) Write(data []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	if !w.allowsBody() {
		return 0, http.ErrBodyNotAllowed
	}
	for rest := data; len(rest) > 0; {
		if len(w.buffered) == bufferLen {
			if err := w.FlushError(); err != nil {
				return len(data) - len(rest), err
			}
		}
		count := min(len(rest), bufferLen-len(w.buffered))
		w.buffered, rest = append(w.buffered, rest[:count]...), rest[count:]
	}
	return len(data), nil
}

// Flush implements [http.Flusher].
func (w *responseWriter) Flush() { _ = w.FlushError() }

// FlushError sends the header and the buffered bytes. It fails if the client has left.
func (w *responseWriter) FlushError() (err error) {
	w.WriteHeader(http.StatusOK)
	if w.body == nil {
		w.sendHeader()
	}
	if !w.isHead {
		_, err = w.body.Write(w.buffered)
	}
	w.buffered = w.buffered[:0]
	if err != nil {
		current.check()
	}
	return err
}

// reportRoute reports the path of the pattern that a ServeMux has matched.
func (w *responseWriter) reportRoute() {
	if w.request != nil {
		if start := strings.IndexByte(w.request.Pattern, '/'); start >= 0 {
			report.Route(w.request.Pattern[start:])
		}
		w.request = nil
	}
}

func (w *responseWriter) sendHeader() {
	w.reportRoute()
	if _, isSet := w.final["Content-Type"]; !isSet && len(w.buffered) > 0 && w.final.Get("Content-Encoding") == "" {
		w.final.Set("Content-Type", http.DetectContentType(w.buffered))
	}
	fields, err := toFields(w.final)
	if err != nil {
		panic(err)
	}
	response := types.MakeOutgoingResponse(fields)
	response.SetStatusCode(uint16(w.status))
	w.body = newBodyWriter(response.Body().Ok())
	types.ResponseOutparamSet(w.to, wit.Ok[*types.OutgoingResponse, types.ErrorCode](response))
}

func (w *responseWriter) finish() {
	w.WriteHeader(http.StatusOK)
	isComplete := w.body == nil && w.allowsBody() && !(w.isHead && len(w.buffered) == 0)
	if isComplete && w.final.Get("Content-Length") == "" {
		w.final.Set("Content-Length", strconv.Itoa(len(w.buffered)))
	}
	w.Flush()
	// A wrong Content-Length is the only error, and the client sees it as a broken body.
	_ = w.body.finish()
}
