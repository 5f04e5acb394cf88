package shop;

import org.springframework.boot.autoconfigure.SpringBootApplication;

/** The application that Spring's tests look for. */
@SpringBootApplication
class Shop {}
