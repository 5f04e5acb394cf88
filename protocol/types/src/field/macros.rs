//! Macros that implement `Field`. The compiler refuses a layout that leaves out a field or a variant.

/// Gives a type its layout in a format by two expressions: one writes `value` to `out`, and one reads it `from` bytes.
#[doc(hidden)]
#[macro_export]
macro_rules! layout {
    (@[$($generics:tt)*] $format:ty, $type:ty, |$value:pat_param, $out:ident| $put:expr, |$from:ident, $name:pat_param| $get:expr) => {
        impl<$($generics)*> $crate::field::Field<$format> for $type {
            fn put(&self, $out: &mut $crate::field::Writer<'_, $format>) {
                let $value = self;
                $put;
            }

            fn get(
                $from: &mut $crate::field::Reader<'_, $format>,
                $name: &'static str,
            ) -> Result<Self, $crate::field::FieldError> {
                $get
            }
        }
    };
    ($($rest:tt)*) => { $crate::layout!(@[] $($rest)*); };
}

/// Gives structs the layout of the listed fields, one after the other: `fields!(Format, Position { epoch, offset })`.
#[doc(hidden)]
#[macro_export]
macro_rules! fields {
    ($format:ty, $($type:ty { $($field:ident),+ }),+ $(,)?) => {$(
        $crate::layout!($format, $type, |value, out| out$(.put(&value.$field))+, |from, _| {
            Ok(Self { $($field: from.get(stringify!($field))?),+ })
        });
    )+};
}

/// Gives an enum the layout of one byte for the variant, and then the listed fields:
/// `kinds!(Format, Message { 1 => Ack { stream, number }, 2 => Beat(beat), 3 => Cancel })`.
#[doc(hidden)]
#[macro_export]
macro_rules! kinds {
    ($format:ty, $type:ty { $($code:tt => $variant:ident $({ $($field:ident),+ })? $(($item:ident))?),+ $(,)? }) => {
        #[allow(unused_variables, reason = "some enums have no fields")]
        impl $crate::field::Kinds<$format> for $type {
            fn code(&self) -> u8 {
                match self { $(Self::$variant { .. } => $code),+ }
            }

            fn put_body(&self, out: &mut $crate::field::Writer<'_, $format>) {
                match self {
                    $(Self::$variant $({ $($field),+ })? $(($item))? => { $($(out.put($field);)+)? $(out.put($item);)? })+
                }
            }

            fn get_body(
                code: u8,
                from: &mut $crate::field::Reader<'_, $format>,
                name: &'static str,
            ) -> Result<Self, $crate::field::FieldError> {
                match code {
                    $($code => Ok(Self::$variant
                        $({ $($field: from.get(stringify!($field))?),+ })? $((from.get(stringify!($item))?))?),)+
                    _ => Err($crate::field::FieldError::Kind(name, code)),
                }
            }
        }

        $crate::layout!(
            $format,
            $type,
            |value, out| $crate::field::Kinds::put_body(value, out.put(&$crate::field::Kinds::<$format>::code(value))),
            |from, name| $crate::field::Kinds::get_body(from.get(name)?, from, name)
        );
    };
}
