//! Reading and writing of the small binary records of storage and consensus: little-endian numbers and length-prefixed bytes.

use uuid::Uuid;

/// Appends to a byte vector.
pub trait Put {
    fn put_raw(&mut self, bytes: &[u8]);

    fn put_u8(&mut self, value: u8) {
        self.put_raw(&[value]);
    }
    fn put_u16(&mut self, value: u16) {
        self.put_raw(&value.to_le_bytes());
    }
    fn put_u32(&mut self, value: u32) {
        self.put_raw(&value.to_le_bytes());
    }
    fn put_i32(&mut self, value: i32) {
        self.put_raw(&value.to_le_bytes());
    }
    fn put_u64(&mut self, value: u64) {
        self.put_raw(&value.to_le_bytes());
    }
    fn put_i64(&mut self, value: i64) {
        self.put_raw(&value.to_le_bytes());
    }
    fn put_uuid(&mut self, value: Uuid) {
        self.put_raw(value.as_bytes());
    }
    /// The number of the elements that follow.
    fn put_count(&mut self, count: usize) {
        self.put_u32(u32::try_from(count).expect("lists on disk are bounded"));
    }
    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_count(bytes.len());
        self.put_raw(bytes);
    }
    fn put_list<T>(&mut self, of: impl ExactSizeIterator<Item = T>, mut put: impl FnMut(&mut Self, T)) {
        self.put_count(of.len());
        of.for_each(|element| put(self, element));
    }
}

impl Put for Vec<u8> {
    #[inline]
    fn put_raw(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Takes from the front of a slice; `None` where too little is left.
pub struct Take<'a>(pub &'a [u8]);

impl<'a> Take<'a> {
    pub fn raw(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        Some(self.raw(N)?.try_into().expect("as long as asked for"))
    }
    pub fn u8(&mut self) -> Option<u8> {
        Some(self.array::<1>()?[0])
    }
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }
    pub fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_le_bytes)
    }
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
    pub fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }
    pub fn uuid(&mut self) -> Option<Uuid> {
        self.array().map(Uuid::from_bytes)
    }
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.u32()?;
        self.raw(len as usize)
    }
    /// A list. Memory is taken element by element, never by the announced count.
    pub fn list<T>(&mut self, mut take: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.u32()?).map(|_| take(self)).collect()
    }
    /// Whether all was taken.
    pub fn is_done(&self) -> bool {
        self.0.is_empty()
    }
}
