;; Calls `lender.wat` twice in a row, so that the second call gets the restored instance of the first.
(component
  (import "test:state/lender" (instance $lender
    (export "keep" (func (param "value" u32) (result u64)))
    (export "lend" (func (param "handle" u32) (result u64)))
    (export "spread" (func (param "rounds" u32) (result u64)))
    (export "fill" (func (param "handles" u32) (result u64)))))
  (core func $keep (canon lower (func $lender "keep")))
  (core func $lend (canon lower (func $lender "lend")))
  (core func $spread (canon lower (func $lender "spread")))
  (core func $fill (canon lower (func $lender "fill")))
  (core module $code
    (import "" "keep" (func $keep (param i32) (result i64)))
    (import "" "lend" (func $lend (param i32) (result i64)))
    (import "" "spread" (func $spread (param i32) (result i64)))
    (import "" "fill" (func $fill (param i32) (result i64)))

    (func (export "steal") (param $handle i32) (result i64)
      (drop (call $keep (i32.const 77)))
      (call $lend (local.get $handle)))

    ;; The high half of the argument has the rounds of the first call, and the low half the handles of the second.
    (func (export "measure") (param $both i32) (result i64)
      (drop (call $spread (i32.shr_u (local.get $both) (i32.const 16))))
      (call $fill (i32.and (local.get $both) (i32.const 0xffff)))))
  (core instance $code (instantiate $code (with "" (instance
    (export "keep" (func $keep)) (export "lend" (func $lend)) (export "spread" (func $spread)) (export "fill" (func $fill))))))
  (func $steal (param "handle" u32) (result u64) (canon lift (core func $code "steal")))
  (func $measure (param "both" u32) (result u64) (canon lift (core func $code "measure")))
  (instance $probe (export "steal" (func $steal)) (export "measure" (func $measure)))
  (export "test:state/probe" (instance $probe)))
