package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	outgoing "weft/internal/wit/wasi_http_outgoing_handler"
	types "weft/internal/wit/wasi_http_types"
	"weft/wit"
)

func init() { http.DefaultTransport = Transport{} }

// Transport sends requests through the actor's link `wasi:http/outgoing-handler`. All goroutines wait while a request waits.
type Transport struct{}

// RoundTrip implements [http.RoundTripper].
func (Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Body != nil {
		defer request.Body.Close()
	}
	options, err := timeouts(request.Context())
	if err != nil {
		return nil, err
	}
	converted, err := fromRequest(request)
	if err != nil {
		return nil, err
	}
	body := newBodyWriter(converted.Body().Ok())
	started := outgoing.Handle(converted, options)
	if started.IsErr() {
		body.abort()
		return nil, requestError(started.Err())
	}
	future := started.Ok()
	defer future.Drop()
	if err := send(body, request.Body); err != nil {
		return nil, err
	}
	if err := await(request.Context(), future.Subscribe()); err != nil {
		return nil, err
	}
	answer := future.Get().Some().Ok()
	if answer.IsErr() {
		return nil, requestError(answer.Err())
	}
	return toResponse(answer.Ok(), request), nil
}

// timeouts turns the deadline of a request into limits that the host enforces, because no timer fires while a request waits.
func timeouts(ctx context.Context) (none wit.Option[*types.RequestOptions], _ error) {
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline || ctx.Err() != nil {
		return none, ctx.Err()
	}
	options, left := types.MakeRequestOptions(), wit.Some(uint64(max(time.Until(deadline), 1)))
	options.SetConnectTimeout(left)
	options.SetFirstByteTimeout(left)
	options.SetBetweenBytesTimeout(left)
	return wit.Some(options), nil
}

func fromRequest(request *http.Request) (*types.OutgoingRequest, error) {
	header := request.Header.Clone()
	if request.ContentLength > 0 {
		header.Set("Content-Length", strconv.FormatInt(request.ContentLength, 10))
	}
	fields, err := toFields(header)
	if err != nil {
		return nil, err
	}
	scheme := types.MakeSchemeOther(request.URL.Scheme)
	switch request.URL.Scheme {
	case "http":
		scheme = types.MakeSchemeHttp()
	case "https":
		scheme = types.MakeSchemeHttps()
	}
	converted := types.MakeOutgoingRequest(fields)
	if converted.SetMethod(types.MakeMethodOther(cmp.Or(request.Method, http.MethodGet))).IsErr() ||
		converted.SetScheme(wit.Some(scheme)).IsErr() ||
		converted.SetAuthority(wit.Some(request.URL.Host)).IsErr() ||
		converted.SetPathWithQuery(wit.Some(request.URL.RequestURI())).IsErr() {
		converted.Drop()
		return nil, errors.New("the method or the URL is not valid")
	}
	return converted, nil
}

// send returns only the errors of source. If the server stops reading, its response or the error of the request says why.
func send(body *bodyWriter, source io.Reader) error {
	for piece := make([]byte, 16<<10); source != nil; {
		count, err := source.Read(piece)
		if _, unsent := body.Write(piece[:count]); unsent != nil {
			body.abort()
			return nil
		}
		if err == io.EOF {
			break
		} else if err != nil {
			body.abort()
			return err
		}
	}
	return body.finish()
}

func toResponse(incoming *types.IncomingResponse, request *http.Request) *http.Response {
	defer incoming.Drop()
	status, header := int(incoming.Status()), toHeader(incoming.Headers())
	body := newBodyReader(incoming.Consume().Ok())
	body.deadline, _ = request.Context().Deadline()
	body.ctx = request.Context()
	return &http.Response{
		Status:        strings.TrimSpace(fmt.Sprint(status, " ", http.StatusText(status))),
		StatusCode:    status,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        header,
		Body:          body,
		ContentLength: contentLength(header),
		Request:       request,
	}
}

func requestError(code types.ErrorCode) error {
	switch code.Tag() {
	case types.ErrorCodeHttpRequestDenied, types.ErrorCodeDestinationIpProhibited:
		return errors.New("the request was denied: add its server to `allow` of the link wasi:http/outgoing-handler")
	case types.ErrorCodeDnsTimeout, types.ErrorCodeConnectionTimeout, types.ErrorCodeConnectionReadTimeout,
		types.ErrorCodeConnectionWriteTimeout, types.ErrorCodeHttpResponseTimeout:
		return context.DeadlineExceeded
	case types.ErrorCodeDnsError, types.ErrorCodeDestinationNotFound:
		return errors.New("the name of the server was not found")
	case types.ErrorCodeConnectionRefused:
		return errors.New("the connection was refused")
	case types.ErrorCodeConnectionTerminated:
		return errors.New("the server closed the connection")
	case types.ErrorCodeDestinationUnavailable, types.ErrorCodeDestinationIpUnroutable:
		return errors.New("the server is unavailable")
	case types.ErrorCodeTlsProtocolError, types.ErrorCodeTlsCertificateError, types.ErrorCodeTlsAlertReceived:
		return errors.New("the TLS handshake failed")
	case types.ErrorCodeInternalError:
		if text, hasText := code.InternalError().Get(); hasText {
			return errors.New(text)
		}
	}
	return fmt.Errorf("the request failed with case %d of error-code in wasi:http/types", code.Tag())
}
