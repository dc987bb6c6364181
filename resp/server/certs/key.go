package certs

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"hash"
)

// Private keys with a password. OpenSSL writes them in two forms: PKCS #8 (RFC 5958), which Go's
// library does not decrypt, and the older one in which the PEM header tells how.

var (
	errKeyPassword   = errors.New("its password, tls-key-file-pass, is wrong")
	errNoKeyPassword = errors.New("it has a password: set tls-key-file-pass")
)

// decryptKey returns a key in PEM without its password, if it has one.
func decryptKey(text []byte, password string) ([]byte, error) {
	for rest := text; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return text, nil // not encrypted; tls.X509KeyPair reports a missing key
		}
		older := block.Headers["DEK-Info"] != ""
		if !older && block.Type != "ENCRYPTED PRIVATE KEY" {
			continue
		}
		if password == "" {
			return nil, errNoKeyPassword
		}
		plain, kind, err := []byte(nil), "PRIVATE KEY", error(nil)
		if older {
			//lint:ignore SA1019 the form is weak, and Redis takes it
			plain, err = x509.DecryptPEMBlock(block, []byte(password))
			kind = block.Type
		} else {
			plain, err = decryptPKCS8(block.Bytes, password)
		}
		if errors.Is(err, x509.IncorrectPasswordError) {
			err = errKeyPassword
		}
		return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: plain}), err
	}
}

// The parts of an encrypted PKCS #8 key, as RFC 8018 describes them.
type (
	encryptedKey struct {
		Algorithm pkix.AlgorithmIdentifier
		Data      []byte
	}
	pbes2Parameters struct {
		Derivation pkix.AlgorithmIdentifier
		Encryption pkix.AlgorithmIdentifier
	}
	pbkdf2Parameters struct {
		Salt       []byte
		Iterations int
		KeyBytes   int                      `asn1:"optional"`
		Hash       pkix.AlgorithmIdentifier `asn1:"optional"`
	}
)

func decryptPKCS8(der []byte, password string) ([]byte, error) {
	var key encryptedKey
	var scheme pbes2Parameters
	var derivation pbkdf2Parameters
	var iv []byte
	if _, err := asn1.Unmarshal(der, &key); err != nil {
		return nil, err
	}
	if oid := key.Algorithm.Algorithm.String(); oid != "1.2.840.113549.1.5.13" {
		return nil, fmt.Errorf("it is encrypted in a way that is not known here (%s)", oid)
	}
	if _, err := asn1.Unmarshal(key.Algorithm.Parameters.FullBytes, &scheme); err != nil {
		return nil, err
	}
	if oid := scheme.Derivation.Algorithm.String(); oid != "1.2.840.113549.1.5.12" {
		return nil, fmt.Errorf("its password is used in a way that is not known here (%s)", oid)
	}
	if _, err := asn1.Unmarshal(scheme.Derivation.Parameters.FullBytes, &derivation); err != nil {
		return nil, err
	}
	if _, err := asn1.Unmarshal(scheme.Encryption.Parameters.FullBytes, &iv); err != nil {
		return nil, err
	}
	newHash, err := hashOf(derivation.Hash.Algorithm)
	if err != nil {
		return nil, err
	}
	newCipher, keyBytes, err := cipherOf(scheme.Encryption.Algorithm)
	if err != nil {
		return nil, err
	}
	secret, err := pbkdf2.Key(newHash, password, derivation.Salt, derivation.Iterations, keyBytes)
	if err != nil {
		return nil, err
	}
	block, err := newCipher(secret)
	if err != nil {
		return nil, err
	}
	return openCBC(block, iv, key.Data)
}

func hashOf(oid asn1.ObjectIdentifier) (func() hash.Hash, error) {
	switch oid.String() {
	case "", "1.2.840.113549.2.7":
		return sha1.New, nil
	case "1.2.840.113549.2.9":
		return sha256.New, nil
	case "1.2.840.113549.2.10":
		return sha512.New384, nil
	case "1.2.840.113549.2.11":
		return sha512.New, nil
	}
	return nil, fmt.Errorf("its password is hashed in a way that is not known here (%s)", oid)
}

func cipherOf(
	oid asn1.ObjectIdentifier,
) (make func([]byte) (cipher.Block, error), keyBytes int, err error) {
	switch oid.String() {
	case "2.16.840.1.101.3.4.1.2":
		return aes.NewCipher, 16, nil
	case "2.16.840.1.101.3.4.1.22":
		return aes.NewCipher, 24, nil
	case "2.16.840.1.101.3.4.1.42":
		return aes.NewCipher, 32, nil
	case "1.2.840.113549.3.7":
		return des.NewTripleDESCipher, 24, nil
	}
	return nil, 0, fmt.Errorf("it is encrypted with a cipher that is not known here (%s)", oid)
}

// openCBC decrypts data and removes the padding. Invalid padding or ASN.1 means a wrong password.
func openCBC(block cipher.Block, iv, data []byte) ([]byte, error) {
	size := block.BlockSize()
	if len(iv) != size || len(data) == 0 || len(data)%size != 0 {
		return nil, errors.New("it is damaged")
	}
	plain := make([]byte, len(data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain, data)
	fill := int(plain[len(plain)-1])
	if fill == 0 || fill > size {
		return nil, errKeyPassword
	}
	plain = plain[:len(plain)-fill]
	var whole asn1.RawValue
	if rest, err := asn1.Unmarshal(plain, &whole); err != nil || len(rest) > 0 {
		return nil, errKeyPassword
	}
	return plain, nil
}
