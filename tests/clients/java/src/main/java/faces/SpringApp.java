package faces;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.event.EventListener;
import org.springframework.data.annotation.Id;
import org.springframework.data.redis.core.RedisHash;
import org.springframework.data.redis.core.index.Indexed;
import org.springframework.data.redis.repository.configuration.EnableRedisRepositories;
import org.springframework.data.repository.CrudRepository;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.events.SessionDestroyedEvent;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** A web application with logins and a repository. */
@SpringBootApplication(proxyBeanMethods = false)
@EnableRedisRepositories(considerNestedRepositories = true)
@RestController
class SpringApp {
    private static final String USER = FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME;

    static final Queue<SessionDestroyedEvent> DESTROYED = new ConcurrentLinkedQueue<>();

    @RedisHash("person")
    record Person(@Id String id, @Indexed String city, @Indexed String team) {}

    interface People extends CrudRepository<Person, String> {
        List<Person> findByCityAndTeam(String city, String team);

        List<Person> findByCityOrTeam(String city, String team);
    }

    @GetMapping("/visit")
    String visit(HttpSession session, @RequestParam int seconds) {
        session.setMaxInactiveInterval(seconds);
        session.setAttribute("cart", "tea");
        return session.getId();
    }

    /** Changes the session id, as Spring Security does against session fixation. */
    @GetMapping("/login")
    String login(HttpServletRequest request, @RequestParam String user) {
        String id = request.changeSessionId();
        request.getSession().setAttribute(USER, user);
        return id;
    }

    @GetMapping("/account")
    String account(HttpServletRequest request) {
        HttpSession session = request.getSession(false);
        return session == null ? "anonymous" : session.getAttribute(USER) + " with " + session.getAttribute("cart");
    }

    @EventListener
    void onDestroyed(SessionDestroyedEvent event) {
        DESTROYED.add(event);
    }
}
