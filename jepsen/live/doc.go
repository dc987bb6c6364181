// Package live tests whole live migrations: the program redoubt-cluster follows a real Redis or
// Valkey under load, while links break and processes stop or die on both sides. After each fault,
// and after the switch, all keys are read from both sides with ordinary commands and compared.
package live
