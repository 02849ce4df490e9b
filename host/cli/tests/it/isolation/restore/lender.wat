;; Two inner components: `vault` defines a resource, and `client` holds its handles and lends them back.
(component
  (import "wasi:cli/types@0.3.0" (instance $types
    (type $code (enum "io" "illegal-byte-sequence" "pipe"))
    (export "error-code" (type (eq $code)))))
  (alias export $types "error-code" (type $code))
  (import "wasi:cli/stdout@0.3.0" (instance $stdout
    (alias outer 1 $code (type $outer-code))
    (export "error-code" (type $own-code (eq $outer-code)))
    (export "write-via-stream" (func (param "data" (stream u8)) (result (future (result (error $own-code))))))))

  (component $vault
    (type $secret (resource (rep i32)))
    (core func $new (canon resource.new $secret))
    (core module $code
      (import "" "new" (func $new (param i32) (result i32)))
      (memory 1)
      (func (export "hide") (param i32) (result i32) (call $new (local.get 0)))
      (func (export "show") (param i32) (result i32) (local.get 0))
      (func (export "enter") (drop (call $new (i32.const 0)))))
    (core instance $code (instantiate $code (with "" (instance (export "new" (func $new))))))
    (export $exported "secret" (type $secret))
    (func (export "hide") (param "value" u32) (result (own $exported)) (canon lift (core func $code "hide")))
    (func (export "show") (param "secret" (borrow $exported)) (result u32) (canon lift (core func $code "show")))
    (func (export "enter") (canon lift (core func $code "enter"))))
  (instance $vault (instantiate $vault))

  (component $client
    (import "vault" (instance $vault
      (export "secret" (type $secret (sub resource)))
      (export "hide" (func (param "value" u32) (result (own $secret))))
      (export "show" (func (param "secret" (borrow $secret)) (result u32)))
      (export "enter" (func))))
    (type $cases (enum "io" "illegal-byte-sequence" "pipe"))
    (import "code" (type $code (eq $cases)))
    (type $bytes (stream u8))
    (type $written (future (result (error $code))))
    (import "print" (func $print (param "data" $bytes) (result $written)))
    (type $filler (resource (rep i32)))

    (core func $hide (canon lower (func $vault "hide")))
    (core func $show (canon lower (func $vault "show")))
    (core func $enter (canon lower (func $vault "enter")))
    (core func $print (canon lower (func $print)))
    (core func $filler (canon resource.new $filler))
    (core func $open (canon stream.new $bytes))
    (core func $close (canon stream.drop-writable $bytes))
    (core func $ignore (canon future.drop-readable $written))
    (core module $code
      (import "" "hide" (func $hide (param i32) (result i32)))
      (import "" "show" (func $show (param i32) (result i32)))
      (import "" "enter" (func $enter))
      (import "" "print" (func $print (param i32) (result i32)))
      (import "" "filler" (func $filler (param i32) (result i32)))
      (import "" "open" (func $open (result i64)))
      (import "" "close" (func $close (param i32)))
      (import "" "ignore" (func $ignore (param i32)))
      (memory 1)

      ;; Leaves four handles with the value open, and reads the last one.
      (func (export "keep") (param $value i32) (result i64)
        (drop (call $hide (local.get $value)))
        (drop (call $hide (local.get $value)))
        (drop (call $hide (local.get $value)))
        (i64.extend_i32_u (call $show (call $hide (local.get $value)))))

      ;; Reads a handle that this invocation never got.
      (func (export "lend") (param $handle i32) (result i64)
        (i64.extend_i32_u (call $show (local.get $handle))))

      ;; Runs a thread in the other component, and hands a stream to the host, `rounds` times each.
      (func $spread (export "spread") (param $rounds i32) (result i64) (local $ends i64)
        (block $done
          (loop $more
            (br_if $done (i32.eqz (local.get $rounds)))
            (local.set $rounds (i32.sub (local.get $rounds) (i32.const 1)))
            (call $enter)
            (local.set $ends (call $open))
            (call $ignore (call $print (i32.wrap_i64 (local.get $ends))))
            (call $close (i32.wrap_i64 (i64.shr_u (local.get $ends) (i64.const 32))))
            (br $more)))
        (i64.const 0))

      ;; Uses every kind of table, and then opens this many handles.
      (func (export "fill") (param $handles i32) (result i64)
        (drop (call $spread (i32.const 2)))
        (loop $more
          (drop (call $filler (i32.const 0)))
          (br_if $more (local.tee $handles (i32.sub (local.get $handles) (i32.const 1)))))
        (i64.const 0)))
    (core instance $code (instantiate $code (with "" (instance
      (export "hide" (func $hide)) (export "show" (func $show)) (export "enter" (func $enter)) (export "print" (func $print))
      (export "filler" (func $filler)) (export "open" (func $open)) (export "close" (func $close)) (export "ignore" (func $ignore))))))

    (func (export "keep") (param "value" u32) (result u64) (canon lift (core func $code "keep")))
    (func (export "lend") (param "handle" u32) (result u64) (canon lift (core func $code "lend")))
    (func (export "spread") (param "rounds" u32) (result u64) (canon lift (core func $code "spread")))
    (func (export "fill") (param "handles" u32) (result u64) (canon lift (core func $code "fill"))))
  (instance $client (instantiate $client
    (with "vault" (instance $vault)) (with "code" (type $code)) (with "print" (func $stdout "write-via-stream"))))
  (instance $lender
    (export "keep" (func $client "keep")) (export "lend" (func $client "lend"))
    (export "spread" (func $client "spread")) (export "fill" (func $client "fill")))
  (export "test:state/lender" (instance $lender)))
