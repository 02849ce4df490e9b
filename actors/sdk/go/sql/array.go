package sql

import (
	"database/sql"
	"database/sql/driver"
	"encoding/hex"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// Array is an array of Postgres with one dimension, as a parameter or as the destination of Scan.
// If an element can be NULL, T must be a pointer or a type such as [sql.NullString].
type Array[T any] []T

// Value implements [driver.Valuer].
func (a Array[T]) Value() (driver.Value, error) { return arrayOf([]T(a)) }

// Scan implements [sql.Scanner].
func (a *Array[T]) Scan(value any) error {
	if value == nil {
		*a = nil
		return nil
	}
	text, _ := value.(string)
	elements, isArray := elementsOf(text)
	if !isArray {
		return fmt.Errorf("sql: the value of type %T is not an array with one dimension", value)
	}

	all := make(Array[T], len(elements))
	for at, element := range elements {
		if err := scanElement(&all[at], element); err != nil {
			return fmt.Errorf("sql: element %d of the array: %w", at, err)
		}
	}
	*a = all
	return nil
}

// scanElement converts a string or nil as Scan converts a field.
func scanElement[T any](to *T, element any) (err error) {
	text, isText := element.(string)
	switch target := any(to).(type) {
	case sql.Scanner:
		return target.Scan(element)
	case *[]byte:
		if isText {
			*target, err = hex.DecodeString(strings.TrimPrefix(text, `\x`))
		}
		return err
	case *time.Time:
		var moment Time
		err = moment.Scan(element)
		*target = moment.UTC()
		return err
	}

	if kind := reflect.TypeFor[T]().Kind(); !isText && kind != reflect.Pointer && kind != reflect.Interface {
		return fmt.Errorf("%T cannot hold NULL", *to)
	}
	var converted sql.Null[T]
	err = converted.Scan(element)
	*to = converted.V
	return err
}

// elementsOf returns a string or nil for each element.
func elementsOf(text string) (elements []any, isArray bool) {
	if !strings.HasPrefix(text, "{") {
		return nil, false
	}

	var element []byte
	isQuoted, wasQuoted := false, false
	for at := 1; at < len(text); at++ {
		switch sign := text[at]; {
		case sign == '\\' && at+1 < len(text):
			at++
			element = append(element, text[at])
		case sign == '"':
			isQuoted, wasQuoted = !isQuoted, true
		case isQuoted || !strings.ContainsRune("{,}", rune(sign)):
			element = append(element, sign)
		case sign == '{':
			return nil, false
		default:
			if !wasQuoted && string(element) == "NULL" {
				elements = append(elements, nil)
			} else if wasQuoted || len(element) > 0 {
				elements = append(elements, string(element))
			}
			element, wasQuoted = element[:0], false
		}
	}
	return elements, true
}

// isList reports whether value is a slice that is neither bytes, nor a type with its own conversion.
func isList(value any) bool {
	_, convertsItself := value.(driver.Valuer)
	list := reflect.ValueOf(value)
	return !convertsItself && list.Kind() == reflect.Slice && list.Type().Elem().Kind() != reflect.Uint8
}

// arrayOf returns the text of an array. A nil slice is NULL.
func arrayOf(slice any) (driver.Value, error) {
	list := reflect.ValueOf(slice)
	if list.IsNil() {
		return nil, nil
	}

	elements := make([]string, list.Len())
	for at := range elements {
		var err error
		if elements[at], err = textOfElement(list.Index(at).Interface()); err != nil {
			return nil, err
		}
	}
	return "{" + strings.Join(elements, ",") + "}", nil
}

var escapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func textOfElement(element any) (string, error) {
	if isList(element) {
		inner, err := arrayOf(element)
		if inner == nil {
			return "NULL", err
		}
		return inner.(string), nil
	}

	value, err := driver.DefaultParameterConverter.ConvertValue(element)
	switch value := value.(type) {
	case nil:
		return "NULL", err
	case []byte:
		if value == nil {
			return "NULL", nil
		}
		return `"\\x` + hex.EncodeToString(value) + `"`, nil
	case time.Time:
		return value.UTC().Format(time.RFC3339Nano), nil
	default:
		return `"` + escapes.Replace(fmt.Sprint(value)) + `"`, nil
	}
}
