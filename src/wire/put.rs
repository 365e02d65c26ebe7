//! Appends big-endian integers and slices to a buffer.

use bytes::BytesMut;

macro_rules! integers {
    ($($name:ident: $type:ty),*) => {$(
        #[inline]
        fn $name(&mut self, value: $type) {
            self.put_slice(&value.to_be_bytes());
        }
    )*};
}

/// Like `bytes::BufMut`, whose implementation for `BytesMut` is not inlined: each integer would cost a call and a `memcpy`.
pub trait Put {
    fn put_slice(&mut self, bytes: &[u8]);

    integers!(put_u8: u8, put_u16: u16, put_u32: u32, put_i16: i16, put_i32: i32, put_i64: i64);
}

impl Put for BytesMut {
    #[inline]
    fn put_slice(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Put for Vec<u8> {
    #[inline]
    fn put_slice(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}
